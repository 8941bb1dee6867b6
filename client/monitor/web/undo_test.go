package web_test

import (
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"dht/client"
	"dht/client/dhttest"
	"dht/client/internal/transport"
	"dht/client/monitor/web"
	"dht/configs"
	"dht/events"
)

// The first mistake comes from short connections without a login, so its entry has no author.
func TestRestore_TwoSteps(t *testing.T) {
	if testing.Short() {
		t.Skip("starts a cluster")
	}
	c := dhttest.NewCluster(t, 1, func(c *configs.Config) { c.History = time.Hour }).Client()
	p := newPage(t, func(b *web.Backend) { b.Client = c })
	_, err := c.Checkpoint(t.Context())
	must(t, err)
	for _, key := range []string{"k/a", "k/b"} {
		_, err := c.Put(transport.WithAuthor(t.Context(), events.NewConnection()), []byte(key), []byte("wrong"))
		must(t, err)
	}
	_, err = c.Checkpoint(t.Context())
	must(t, err)
	for _, key := range []string{"k/a", "k/b"} {
		_, err := c.Delete(transport.WithAuthor(t.Context(), "c:1"), []byte(key))
		must(t, err)
	}

	for _, author := range []events.Author{"c:1", ""} {
		var list web.RecentChanges
		p.request("GET", "/v1/changes?mistakes=true", nil).json(t, &list)
		i := slices.IndexFunc(list.Mistakes, func(op web.Operation) bool { return op.Author == author })
		if i < 0 || list.Mistakes[i].Superseded {
			t.Fatalf("got %+v, want a mistake of %q that is not superseded", list.Mistakes, author)
		}

		request, err := json.Marshal(web.RestoreRequest{Mistake: &list.Mistakes[i]})
		must(t, err)
		var preview web.RestorePreview
		reply := p.request("POST", "/v1/restore/preview", request)
		reply.json(t, &preview)
		if len(preview.Steps) != 2 {
			t.Fatalf("the undo of %q: got %s, want two steps", author, reply.body)
		}
		p.request("POST", "/v1/restore/apply?id="+preview.ID, nil)
	}
}

// A list that lacks a node marks its entries, and their undos report that, even if the node has returned since.
func TestRestore_UndoOfAnIncompleteEntry(t *testing.T) {
	if testing.Short() {
		t.Skip("starts a cluster")
	}
	cluster := dhttest.NewCluster(t, 2, func(c *configs.Config) { c.History = time.Hour })
	c := cluster.Client()
	p := newPage(t, func(b *web.Backend) { b.Client = c })
	_, err := c.Checkpoint(t.Context())
	must(t, err)
	ctx := client.WithOperation(t.Context(), "import")
	for i := range 20 {
		_, err := c.Put(ctx, fmt.Append(nil, "k/", i), []byte("wrong"))
		must(t, err)
	}

	cluster.Nodes[1].Stop()
	if g := p.request("GET", "/v1/changes", nil); g.status != http.StatusServiceUnavailable {
		t.Errorf("without partial: %d %s, want 503", g.status, g.body)
	}
	var list web.RecentChanges
	p.request("GET", "/v1/changes?mistakes=true&partial=true", nil).json(t, &list)
	if len(list.Mistakes) != 1 {
		t.Fatalf("got %+v, want one mistake", list)
	}
	cluster.Nodes[1].Start()

	for _, undo := range []web.RestoreRequest{{Mistake: &list.Mistakes[0]}, {Undo: &list.Bursts[0]}} {
		request, err := json.Marshal(undo)
		must(t, err)
		var preview web.RestorePreview
		reply := p.request("POST", "/v1/restore/preview", request)
		reply.json(t, &preview)
		if !strings.Contains(preview.Incomplete, "may be incomplete without the history of") {
			t.Errorf("got %s, want a warning", reply.body)
		}
	}
}

func TestChanges_NeedNoSpareOwner(t *testing.T) {
	if testing.Short() {
		t.Skip("starts a cluster")
	}
	cluster := dhttest.NewCluster(t, 3, dhttest.Copies(3), func(c *configs.Config) { c.History = time.Hour })
	c := cluster.Client()
	p := newPage(t, func(b *web.Backend) { b.Client = c })
	_, err := c.Checkpoint(t.Context())
	must(t, err)
	p.request("PUT", "/v1/keys/k?level=all", []byte("v"))

	cluster.Nodes[2].Stop()
	var list web.RecentChanges
	g := p.request("GET", "/v1/changes", nil)
	if g.json(t, &list); g.status != http.StatusOK || len(list.Bursts) != 1 {
		t.Errorf("got %d %s, want the change", g.status, g.body)
	}
}
