package client_test

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"dht/client"
	"dht/events"
	"dht/nodes/feed"
	"dht/nodes/nodetest/needs"
)

func TestWatch_NamesTheLimit(t *testing.T) {
	if testing.Short() {
		t.Skip("slow")
	}
	ctx, cl := t.Context(), newCluster(t, oneNodeMap()).client()
	mirror := must(cl.Mirror(ctx, nil))
	for range feed.MaxStreams - 1 {
		_ = must(cl.Watch(ctx, nil))
	}
	_, watchErr := cl.WatchWith(ctx, client.WatchOptions{})
	_, mirrorErr := cl.Mirror(ctx, nil)
	for _, err := range []error{watchErr, mirrorErr} {
		if !errors.Is(err, events.ErrBusy) || !strings.Contains(err.Error(), "limit of 1024 watches") {
			t.Errorf("one watch too many fails with %v, want the limit", err)
		}
	}
	for range 3 {
		err := mirror.Close()
		if err == nil {
			mirror, err = cl.Mirror(ctx, nil)
		}
		if err != nil {
			t.Fatalf("a closed mirror does not free its place: %v", err)
		}
	}
}

func TestMirror_AmongManyCatchesUpByListing(t *testing.T) {
	if testing.Short() {
		t.Skip("slow")
	}
	t.Parallel()
	c := newClusterOn(t, oneNodeMap(), standalone(t).URL())
	writer, dialer := c.client(), &cuttingDialer{}
	for range 110 {
		_ = must(writer.Watch(t.Context(), []byte("other")))
	}
	reader := c.client(func(o *client.Options) { o.NATS = []nats.Option{nats.SetCustomDialer(dialer)} })
	m := must(reader.Mirror(t.Context(), nil))
	has := func(key string) bool { _, ok := m.Get([]byte(key)); return ok }
	c.put(writer, "old", "1")
	c.until(func() bool { return has("old") }, "the mirror lacks the first key")
	dialer.cut.Store(true)
	dialer.closeAll()
	c.delete(writer, "old")
	for key := range strings.SplitSeq("abcdefghij", "") {
		c.put(writer, key, "1")
	}
	dialer.cut.Store(false)
	c.until(func() bool { return m.Current() && has("a") && has("j") && !has("old") }, "the mirror does not catch up")
	gets := 0
	for _, count := range c.up["linux"].Info().Load.Requests[events.OpGet] {
		gets += int(count)
	}
	if gets != 1 {
		t.Errorf("it has read %d keys, want only the deleted one", gets)
	}
}

// A node orders only the requests on one subject. A probe that it handled after the closing request would hold a place
// for a whole lease.
func TestWatch_ClosingFollowsItsProbes(t *testing.T) {
	if testing.Short() {
		t.Skip("slow")
	}
	t.Parallel()
	c := newClusterOn(t, oneNodeMap(), standalone(t).URL())
	mirror := must(c.client().Mirror(t.Context(), nil))
	requests := must(c.connect().SubscribeSync(events.NewSubjects("").Node("linux", events.OpKeys)))
	awaitLease := func(closing bool) {
		t.Helper()
		for {
			m, err := requests.NextMsg(needs.Patience)
			if err != nil {
				t.Fatalf("waiting for a request with closing = %v: %v", closing, err)
			}
			lease := time.Duration(must(events.DecodeRequestsOf(events.OpKeys, m.Data))[0].Feed) * time.Second
			if lease > 0 && (lease == feed.ClosingLease) == closing {
				return
			}
		}
	}

	c.close("linux")
	c.until(func() bool { return !mirror.Current() }, "the mirror does not miss linux")
	awaitLease(false)
	if err := mirror.Close(); err != nil {
		t.Fatal(err)
	}
	awaitLease(true)
}
