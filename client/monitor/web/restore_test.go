package web_test

import (
	"encoding/json"
	"net/http"
	"testing"
	"time"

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
	p.request("POST", apply, nil).json(t, &result)
	if result.Restored != 1 || result.Conflicts != 1 || result.Error == "" {
		t.Errorf("result: %+v, want one restored and one conflict", result)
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
	} {
		if g := p.request("POST", "/v1/restore/preview", []byte(body)); g.status != http.StatusBadRequest {
			t.Errorf("%s: %d %s, want 400", body, g.status, g.body)
		}
	}
	for _, query := range []string{"since=1h", "limit=0", "expiring=maybe"} {
		if g := p.request("GET", "/v1/changes?"+query, nil); g.status != http.StatusBadRequest {
			t.Errorf("%s: %d %s, want 400", query, g.status, g.body)
		}
	}
}
