package client_test

import (
	"errors"
	"strings"
	"testing"

	"dht/client"
	"dht/client/dhttest"
	"dht/events"
	"dht/nodes/feed"
)

func TestWatch_NamesTheLimit(t *testing.T) {
	if testing.Short() {
		t.Skip("takes long")
	}
	ctx, cl := t.Context(), dhttest.NewCluster(t, 1).Client()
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
