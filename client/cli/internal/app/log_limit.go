package app

import (
	"context"
	"log/slog"
	"strings"
	"sync"
	"time"
)

const (
	repeatInterval     = time.Minute
	maxTrackedWarnings = 1024 // bounds memory when many distinct warnings arrive
)

// repeatLimiter is a log handler that passes each distinct warning at most once a minute, with a count of the
// suppressed repeats. The "err" attribute is ignored in the comparison, because it may name a different port each time.
type repeatLimiter struct {
	slog.Handler
	now   func() time.Time
	attrs string // added by WithAttrs and WithGroup
	state *warningLog
}

// warningLog is the state shared by a repeatLimiter and the handlers derived from it.
type warningLog struct {
	mu    sync.Mutex // guards shown
	shown map[string]*warningState
}

type warningState struct {
	last       time.Time // when the warning was last logged
	suppressed int       // repeats since then
}

func newRepeatLimiter(h slog.Handler, now func() time.Time) *repeatLimiter {
	return &repeatLimiter{Handler: h, now: now, state: &warningLog{shown: map[string]*warningState{}}}
}

func (s *repeatLimiter) Handle(ctx context.Context, r slog.Record) error {
	if r.Level < slog.LevelWarn {
		return s.Handler.Handle(ctx, r)
	}
	kept, show := s.state.admit(s.key(r), s.now())
	if !show {
		return nil
	}
	if kept > 0 {
		r = r.Clone()
		r.AddAttrs(slog.Int("repeated", kept))
	}
	return s.Handler.Handle(ctx, r)
}

func (s *repeatLimiter) key(r slog.Record) string {
	name := strings.Builder{}
	name.WriteString(r.Message + s.attrs)
	r.Attrs(func(a slog.Attr) bool {
		if a.Key != "err" {
			name.WriteString("\x00" + a.String())
		}
		return true
	})
	return name.String()
}

// admit reports whether to log a warning now, and if so how many repeats were suppressed.
func (s *warningLog) admit(name string, now time.Time) (kept int, show bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	known := s.shown[name]
	if known != nil && now.Sub(known.last) < repeatInterval {
		known.suppressed++
		return 0, false
	}
	if known != nil {
		kept = known.suppressed
	}
	if len(s.shown) >= maxTrackedWarnings {
		clear(s.shown)
	}
	s.shown[name] = &warningState{last: now}
	return kept, true
}

func (s *repeatLimiter) WithAttrs(attrs []slog.Attr) slog.Handler {
	with := *s
	with.Handler = s.Handler.WithAttrs(attrs)
	for _, a := range attrs {
		with.attrs += "\x00" + a.String()
	}
	return &with
}

func (s *repeatLimiter) WithGroup(name string) slog.Handler {
	with := *s
	with.Handler = s.Handler.WithGroup(name)
	with.attrs += "\x00" + name
	return &with
}
