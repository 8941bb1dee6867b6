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
	"dht/nodes/access"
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

// idleBroadcaster returns a broadcaster whose goroutines do not run, with a viewer for user.
func idleBroadcaster(user *access.User) (*broadcaster, *viewer) {
	v := newViewer(user)
	return &broadcaster{viewers: map[*viewer]struct{}{v: {}}, silent: map[string]bool{}}, v
}

func written(t *testing.T, h *broadcaster, v *viewer) string {
	t.Helper()
	var out strings.Builder
	if err := v.write(&out, nil, h.release); err != nil {
		t.Fatal(err)
	}
	return out.String()
}

func TestBroadcaster_LimitedUserSeesNoCountsOfOthers(t *testing.T) {
	t.Parallel()
	ann := &access.User{Name: "ann", Role: access.Writer, Keys: []string{"ann/"}}
	h, live := idleBroadcaster(ann)
	before := h.replay.id()
	for _, l := range []monitor.Line{
		{Op: events.OpPut, Key: []byte("ann/own")},
		{Event: events.EventUp, Node: "mac"},
		{Op: events.OpPut, Key: []byte("foreign")},
		{Event: events.EventExpire, Key: []byte("foreign")},
		{Op: events.OpKeys, Detail: "foreign"},
		{Lost: 9615, Detail: "foreign"},
	} {
		h.show(l)
	}

	got := written(t, h, live)
	if !strings.Contains(got, `"lost":1}`) {
		t.Errorf("the loss is not reported:\n%s", got)
	}

	resumed := newViewer(ann)
	resumed.from = h.replay.last
	h.catchUp(resumed, before)
	for _, got := range []string{got, written(t, h, resumed)} {
		hasOwn := strings.Contains(got, "ann/own") && strings.Contains(got, `"up"`)
		if !hasOwn || strings.Contains(got, "foreign") || strings.Contains(got, "9615") {
			t.Errorf("ann receives:\n%s", got)
		}
	}
}

func TestBroadcaster_ShowsSilence(t *testing.T) {
	t.Parallel()
	h, v := idleBroadcaster(nil)
	poll := func(up bool) { h.update(&Status{Nodes: []monitor.NodeReport{{Name: "mac", Up: up}}}) }
	event := func(e events.EventType) { h.show(monitor.Line{Event: e, Node: "mac", Detail: "its own event"}) }

	for _, step := range []struct {
		name string
		act  func()
		want string
	}{
		{"first poll", func() { poll(true) }, ""},
		{"falls asleep", func() { poll(false); poll(false) }, "does not answer"},
		{"wakes", func() { poll(true); poll(true) }, "answers again"},
		{"is killed", func() { poll(false) }, "does not answer"},
		{"starts", func() { event(events.EventUp); poll(true) }, "its own event"},
		{"stops", func() { event(events.EventDown); poll(false) }, "its own event"},
		{"the poll fails", func() { poll(true); h.update(&Status{Error: "x", Nodes: []monitor.NodeReport{{Name: "mac"}}}) }, ""},
	} {
		step.act()
		got := written(t, h, v)
		if lines := strings.Count(got, "event: line"); lines != min(1, len(step.want)) || !strings.Contains(got, step.want) {
			t.Errorf("%s: got %q, want only %q", step.name, got, step.want)
		}
	}
}
