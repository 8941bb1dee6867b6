package web

import (
	"context"
	"net/http"
)

// untilPause returns r with a context that is canceled once the node has been paused, as when its process is stopped or
// its machine sleeps. HTTP has no deadlines, so the sender of a write that has waited through a pause may have given up
// and written again. The old write must not overwrite that one. The caller must call stop.
func (s *site) untilPause(r *http.Request) (_ *http.Request, stop func()) {
	if s.AdmitWrite == nil {
		return r, func() {}
	}
	ctx, cancel := context.WithCancelCause(r.Context())
	return r.WithContext(checkedContext{ctx, s.AdmitWrite(), cancel}), func() { cancel(nil) }
}

// checkedContext cancels itself if check fails when Err is called, which a client does before each retry. A
// goroutine that watches for pauses could be scheduled too late for that.
type checkedContext struct {
	context.Context
	check  func() error
	cancel context.CancelCauseFunc
}

func (c checkedContext) Err() error {
	if err := c.check(); err != nil {
		c.cancel(err)
	}
	return c.Context.Err()
}
