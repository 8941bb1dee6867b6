package web_test

import (
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"dht/client"
	"dht/client/dhttest"
	"dht/client/monitor/web"
	"dht/configs"
	"dht/events"
)

func TestRestore_WritesOnlyWhatWasPreviewed(t *testing.T) {
	if testing.Short() {
		t.Skip("starts a cluster")
	}
	c := dhttest.NewCluster(t, 1, func(c *configs.Config) { c.History = time.Hour }).Client()
	p := newPage(t, func(b *web.Backend) { b.Client = c })
	for _, key := range []string{"n/deleted", "n/conflict", "n/later"} {
		p.request("PUT", "/v1/keys/"+key, []byte("old"))
	}
	to, err := c.Checkpoint(t.Context())
	must(t, err)
	p.request("DELETE", "/v1/keys/n/deleted", nil)
	p.request("PUT", "/v1/keys/n/conflict", []byte("mistake"))

	request, err := json.Marshal(web.RestoreRequest{To: to.UnixMilli(), Prefix: []byte("n/"), Delete: true})
	must(t, err)
	var preview web.RestorePreview
	p.request("POST", "/v1/restore/preview", request).json(t, &preview)
	if len(preview.Steps) != 2 || string(preview.Steps[0].Current) != "mistake" || preview.Unchanged != 1 {
		t.Fatalf("preview: %+v, want two steps and one unchanged key", preview)
	}
	apply := "/v1/restore/apply?id=" + preview.ID
	if g := p.request("POST", apply, nil, "Sec-Fetch-Site", "cross-site"); g.status != http.StatusForbidden {
		t.Errorf("from another site: %d %s, want 403", g.status, g.body)
	}
	if g := p.request("GET", "/v1/keys/n/deleted", nil); g.status != http.StatusNotFound {
		t.Errorf("before the confirmation: %d %s, want 404", g.status, g.body)
	}

	want := map[string]string{"n/deleted": "old"}
	for _, key := range []string{"n/conflict", "n/later", "n/created"} {
		p.request("PUT", "/v1/keys/"+key, []byte("new"))
		want[key] = "new"
	}
	var result web.RestoreResult
	applied := p.request("POST", apply, nil)
	applied.json(t, &result)
	if applied.status != http.StatusConflict || result.Restored != 1 || result.Conflicts != 1 || result.Error == "" {
		t.Errorf("result: %d %+v, want 409, one restored and one conflict", applied.status, result)
	}
	for key, value := range want {
		if g := p.request("GET", "/v1/keys/"+key, nil); string(g.body) != value {
			t.Errorf("%s is %s, want %s", key, g.body, value)
		}
	}
	if g := p.request("POST", apply, nil); g.code() != events.ErrRefused {
		t.Errorf("a second time: %d %s, want refused", g.status, g.body)
	}
}

func TestRestore_Mistake(t *testing.T) {
	if testing.Short() {
		t.Skip("starts a cluster")
	}
	c := dhttest.NewCluster(t, 1, func(c *configs.Config) { c.History = time.Hour }).Client()
	p := newPage(t, func(b *web.Backend) { b.Client = c })
	p.request("PUT", "/v1/keys/cart?ttl=1h", []byte("old"))
	p.request("PUT", "/v1/keys/cart-of-others", []byte("old"))
	_, err := c.Checkpoint(t.Context())
	must(t, err)
	p.request("DELETE", "/v1/keys/cart-of-others", nil)
	p.request("DELETE", "/v1/keys/cart", nil)

	var plain, list web.RecentChanges
	p.request("GET", "/v1/changes?expiring=true", nil).json(t, &plain)
	p.request("GET", "/v1/changes?expiring=true&mistakes=true", nil).json(t, &list)
	if len(plain.Mistakes) != 0 || len(list.Mistakes) == 0 {
		t.Fatalf("%+v and %+v, want mistakes only on request", plain, list)
	}

	// Make it a mistake that names many keys, but neither of the two deleted ones.
	mistake := &list.Mistakes[0]
	mistake.Bursts[0].Expiring = false
	mistake.Prefix = []byte("cart")
	mistake.Keys = nil
	for i := range 100 {
		mistake.Keys = append(mistake.Keys, fmt.Appendf(nil, "cart%01000d", i))
	}
	for expiring, want := range map[bool]int{false: 0, true: 1} {
		request, err := json.Marshal(web.RestoreRequest{Mistake: mistake, Expiring: expiring})
		must(t, err)
		var preview web.RestorePreview
		p.request("POST", "/v1/restore/preview", request).json(t, &preview)
		if len(preview.Steps) != want {
			t.Errorf("expiring %t: %+v, want %d steps", expiring, preview, want)
		}
	}

	// A list that has only a sample of the keys must not undo just those.
	mistake.Count = len(mistake.Keys) + 1
	request, err := json.Marshal(web.RestoreRequest{Mistake: mistake})
	must(t, err)
	if g := p.request("POST", "/v1/restore/preview", request); !strings.Contains(string(g.body), "use dht undo") {
		t.Errorf("a sample: %d %s, want advice", g.status, g.body)
	}

	g := p.request("POST", "/v1/restore/preview", []byte(`"`+strings.Repeat("a", 8<<20)))
	if g.status != http.StatusRequestEntityTooLarge || !strings.Contains(string(g.body), "use dht undo") {
		t.Errorf("a huge request: %d %s, want 413 and advice", g.status, g.body)
	}
}

// The list does not name the keys of a large command. Its undo must still spare the others under its prefix.
func TestRestore_LargeCommand(t *testing.T) {
	if testing.Short() {
		t.Skip("starts a cluster")
	}
	c := dhttest.NewCluster(t, 1, func(c *configs.Config) { c.History = time.Hour }).Client()
	p := newPage(t, func(b *web.Backend) { b.Client = c })
	_, err := c.Checkpoint(t.Context())
	must(t, err)

	load := client.WithOperation(t.Context(), "load")
	var writes sync.WaitGroup
	for i := range 1010 {
		ctx := load
		if i%200 == 0 {
			ctx = t.Context()
		}
		writes.Go(func() {
			if _, err := c.Put(ctx, fmt.Append(nil, "user:", i), []byte("v")); err != nil {
				t.Error(err)
			}
		})
	}
	writes.Wait()

	var list web.RecentChanges
	p.request("GET", "/v1/changes?mistakes=true", nil).json(t, &list)
	i := slices.IndexFunc(list.Mistakes, func(op web.Operation) bool { return op.Bursts[0].Operation == "load" })
	if i < 0 || list.Mistakes[i].Keys != nil {
		t.Fatalf("got %+v, want the load without its keys", list.Bursts)
	}

	request, err := json.Marshal(web.RestoreRequest{Mistake: &list.Mistakes[i]})
	must(t, err)
	var preview web.RestorePreview
	p.request("POST", "/v1/restore/preview", request).json(t, &preview)
	if preview.Writes["delete"] != 1004 || preview.Spared != 0 {
		t.Fatalf("got %v and %d spared keys, want only the 1004 of the load", preview.Writes, preview.Spared)
	}

	p.request("POST", "/v1/restore/apply?id="+preview.ID, nil)
	var after web.RecentChanges
	p.request("GET", "/v1/changes?limit=1", nil).json(t, &after)
	if got := after.Bursts[0]; got.Operation != events.KindWebUndo || got.Count != 1004 {
		t.Errorf("got %+v, want the undo", got)
	}
}

func TestRestore_BadRequests(t *testing.T) {
	p := newPage(t)
	for _, body := range []string{
		``,
		`{}`,
		`{"to":1,"prefix":"notes/"}`,
		`{"undo":{"action":"deleted"}}`,
		`{"undo":{"action":"moved","restore_to":1,"end":2}}`,
		`{"undo":{"action":"deleted","restore_to":1,"end":2},"delete":true}`,
		`{"undo":{"action":"changed","restore_to":1,"end":2,"steady":true}}`,
		`{"mistake":{"restore_to":1,"end":2}}`,
		`{"mistake":{"restore_to":1,"end":2,"changes":[{"action":"changed","restore_to":1,"end":2,"steady":true}]}}`,
		`{"mistake":{"restore_to":1,"end":2,"changes":[{"action":"changed","restore_to":1,"end":2}]},"to":1}`,
	} {
		if g := p.request("POST", "/v1/restore/preview", []byte(body)); g.status != http.StatusBadRequest {
			t.Errorf("%s: %d %s, want 400", body, g.status, g.body)
		}
	}
	for _, query := range []string{"since=1h", "limit=0", "expiring=maybe", "mistakes=maybe"} {
		if g := p.request("GET", "/v1/changes?"+query, nil); g.status != http.StatusBadRequest {
			t.Errorf("%s: %d %s, want 400", query, g.status, g.body)
		}
	}
}
