package gateway

import (
	"context"
	"errors"
	"fmt"
	"testing"

	"dht/events"
	"dht/nodes/bus"
)

// A further log replaces one that has stopped or has no reader, and no other.
func TestTails_MakeRoom(t *testing.T) {
	ts := tails{byLog: map[string]*tail{}}
	add := func(log string, readers int) *tail {
		added := &tail{readers: readers}
		added.ctx, added.end = context.WithCancelCause(t.Context())
		ts.byLog[log] = added
		return added
	}
	for i := range maxTails - 2 {
		add(fmt.Sprint(i, "/"), 1)
	}
	idle := add("idle/", 0)
	add("stopped/", 1).end(nil)

	if !ts.makeRoom() || idle.ctx.Err() != nil {
		t.Error("the tail that has stopped was not the first to go")
	}
	add("first/", 1)
	if !ts.makeRoom() || idle.ctx.Err() == nil {
		t.Error("the tail without readers was not stopped")
	}
	add("second/", 1)
	if ts.makeRoom() || len(ts.byLog) != maxTails {
		t.Errorf("there is room beside %d tails with readers", len(ts.byLog))
	}
}

func TestPoll_Limit(t *testing.T) {
	g := New(Options{Observe: func(func() events.Event) {}})
	defer g.Close()

	for waiting, want := range map[int64]events.Code{maxPolls - 1: events.ErrBadRequest, maxPolls: events.ErrBusy} {
		g.polls.Store(waiting)
		if _, err := g.Poll(bus.Poll{Op: events.OpTake}); !errors.Is(err, want) || g.polls.Load() != waiting {
			t.Errorf("beside %d polls: got %v, and then %d polls; want %v", waiting, err, g.polls.Load(), want)
		}
	}
}
