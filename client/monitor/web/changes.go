package web

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"net/http"
	"net/url"
	"strconv"
	"sync"
	"time"

	"dht/client"
	"dht/client/monitor"
	"dht/events"
)

// longestValue is how long a value may be that comes with its change.
const longestValue = 64 << 10

// changes are those of keys, with their values, where a stream is asked for them; else nil.
func (s *site) changes(ctx context.Context, r *http.Request,
	values url.Values) (iter.Seq2[client.Change, error], error) {
	if !values.Has("values") {
		if values.Has("prefix") {
			return nil, fmt.Errorf("%w: prefix requires values=BYTES", events.ErrBadRequest)
		}
		return nil, nil
	}
	most, err := strconv.Atoi(values.Get("values"))
	if err != nil || most < 1 || most > longestValue {
		return nil, fmt.Errorf("%w: values %q: use a size in bytes from 1 to %d", events.ErrBadRequest,
			values.Get("values"), longestValue)
	}
	if s.Watch == nil {
		return nil, fmt.Errorf("%w: watching changes needs the bus, and this node runs without one", events.ErrRefused)
	}
	prefix, err := userOf(r).MayList([]byte(values.Get("prefix"))) // who may do that may read them, too
	if err != nil {
		return nil, err
	}
	return s.Client.WatchWith(ctx, client.WatchOptions{Prefix: prefix, Values: most})
}

// pass gives a viewer changes as they come, until their context ends; stop waits for that. Of one that comes back
// nobody knows what it has missed.
func (h *hub) pass(v *viewer, changes iter.Seq2[client.Change, error], back bool) (stop func()) {
	if back {
		h.give(v, frame("lost", monitor.Line{Time: time.Now(), Lost: 1,
			Detail: "changes made while the stream was disconnected are not replayed: read the keys again"}))
	}
	var passing sync.WaitGroup
	passing.Go(func() {
		for change, err := range changes {
			var lost *client.LostError
			switch {
			case errors.As(err, &lost):
				h.give(v, frame("lost", monitor.Line{Time: time.Now(), Lost: max(1, lost.Events), Detail: lost.Why}))
			case err == nil:
				h.give(v, frame("change", change.Report()))
			}
		}
	})
	return passing.Wait
}

// give has text wait for one viewer, unless there is no room.
func (h *hub) give(v *viewer, text []byte) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if v.full() || !h.wait(text) {
		v.lost.Add(1)
		return
	}
	v.lines <- text
}
