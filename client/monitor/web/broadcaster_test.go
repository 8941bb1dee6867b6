package web

import (
	"context"
	"io"
	"strconv"
	"strings"
	"testing"
	"time"

	"dht/client/monitor"
	"dht/events"
)

// The bytes queued for all viewers together are bounded. Lines that were sent, or whose viewer has left, no longer
// count.
func TestBroadcaster_WaitingIsBounded(t *testing.T) {
	t.Parallel()
	h := &broadcaster{fetchStatus: func(context.Context, pollState) (Status, pollState) {
		return Status{}, pollState{}
	}, done: make(chan struct{}), viewers: map[*viewer]struct{}{}}
	defer h.close()
	var viewers []*viewer
	for range maxViewers {
		v, err := h.join(nil)
		if err != nil {
			t.Fatal(err)
		}
		viewers = append(viewers, v)
	}
	detail := strings.Repeat("d", 10_000)
	for i := range queue {
		h.mu.Lock()
		h.show(monitor.Line{Time: time.Now(), Event: events.EventMerge, Node: "mac", Detail: strconv.Itoa(i) + detail})
		h.mu.Unlock()
	}
	waiting, held, lost := h.waiting.Load(), 0, int64(0)
	for _, v := range viewers {
		held += len(v.lines)
		lost += v.lost.Load()
	}
	if waiting > maxWaiting || waiting < maxWaiting/2 || int64(held)+lost != maxViewers*queue || lost == 0 {
		t.Errorf("%d bytes in %d lines are queued, and %d lines were dropped", waiting, held, lost)
	}
	if err := viewers[0].write(io.Discard, nil, h.release); err != nil || viewers[0].lost.Load() != 0 {
		t.Errorf("%v, %d lines still count as lost", err, viewers[0].lost.Load())
	}
	for _, v := range viewers {
		h.leave(v)
	}
	if h.waiting.Load() != 0 {
		t.Errorf("%d bytes are still queued without viewers", h.waiting.Load())
	}
}

// A note on the monitor's permissions is no activity. Other notes are.
func TestBroadcaster_OmitsCaveats(t *testing.T) {
	t.Parallel()
	watched := make(chan struct{})
	h := &broadcaster{
		fetchStatus: func(context.Context, pollState) (Status, pollState) { return Status{}, pollState{} },
		watch: func(ctx context.Context, show func(monitor.Line) error) error {
			_ = show(monitor.Line{Detail: "only nodes may subscribe", Caveat: true})
			_ = show(monitor.Line{Detail: "disconnected"})
			close(watched)
			<-ctx.Done()
			return nil
		},
		done:    make(chan struct{}),
		viewers: map[*viewer]struct{}{},
	}
	defer h.close()

	v, err := h.join(nil)
	if err != nil {
		t.Fatal(err)
	}
	defer h.leave(v)
	<-watched

	var out strings.Builder
	if err := v.write(&out, nil, h.release); err != nil {
		t.Fatal(err)
	}
	if got := out.String(); strings.Contains(got, "only nodes") || !strings.Contains(got, "disconnected") {
		t.Errorf("got %q, want only the note about the connection", got)
	}
}
