package gateway

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"dht/events"
	"dht/nodes/access"
)

// testStream is a stream that sends nothing.
type testStream struct {
	*stream
	ctx context.Context
}

// join requests a place for a stream that was last answered so long ago.
func join(t *testing.T, p *places, l login, inbox string, ago time.Duration) testStream {
	ctx, stop := context.WithCancelCause(t.Context())
	s := &stream{login: l, inbox: inbox, stop: stop}
	s.answered.Store(new(time.Now().Add(-ago)))
	if err := p.take(s); err != nil {
		stop(err)
	}
	return testStream{s, ctx}
}

func wantEnded(t *testing.T, want error, streams ...testStream) {
	t.Helper()
	for i, s := range streams {
		if got := context.Cause(s.ctx); !errors.Is(got, want) {
			t.Errorf("stream %d: got %v, want %v", i, got, want)
		}
	}
}

const answering = -time.Hour // however slowly the test runs

func TestPlaces_ReplacesOldestUnansweredOfSameLogin(t *testing.T) {
	from := func(info string, user *access.User) login {
		return loginOf(&nats.Msg{Header: nats.Header{"Nats-Request-Info": {info}}}, user)
	}
	bob := from("", &access.User{Name: "bob"})
	p := &places{}
	others := []testStream{
		join(t, p, from("", &access.User{Name: "alice"}), "a", time.Hour),
		join(t, p, from(`{"acc":"APP"}`, nil), "_R_.a", time.Hour),
		join(t, p, bob, "b", answering),
	}
	first := join(t, p, bob, "b", maxUnanswered)
	second := join(t, p, bob, "b", time.Hour)
	for len(p.streams) < maxStreams {
		others = append(others, join(t, p, bob, "b", answering))
	}

	wantEnded(t, events.ErrBusy, join(t, p, from(`{"acc":"OTHER"}`, nil), "_R_.o", 0), join(t, p, login{}, "o", 0))
	wantEnded(t, nil, join(t, p, bob, "b", answering), second)
	wantEnded(t, events.ErrUnreachable, first)

	p.release(first.stream) // which must not free a second place
	wantEnded(t, nil, join(t, p, bob, "b", answering))
	wantEnded(t, events.ErrBusy, join(t, p, bob, "b", answering))
	wantEnded(t, nil, others...)
}

func TestPlaces_Memory(t *testing.T) {
	p := &places{maxBytes: 100}
	hold := func(inbox string, ago time.Duration, bytes int64) testStream {
		s := join(t, p, login{}, inbox, ago)
		p.resize(s.stream, bytes, true)
		return s
	}
	old := hold("a", time.Hour, 40)
	left := hold("_R_.a", time.Hour, 30)
	newer := hold("_R_.b", answering, 30)
	wantEnded(t, events.ErrUnreachable, left)

	refused := hold("b", answering, 10)
	wantEnded(t, events.ErrBusy, refused)
	p.resize(refused.stream, 1, true) // it has not noticed yet

	p.resize(old.stream, 70, false)
	p.resize(newer.stream, 30, true) // it has not grown
	wantEnded(t, nil, old, newer)
	p.resize(old.stream, 71, false)
	wantEnded(t, events.ErrBusy, old)

	p.release(newer.stream)
	if p.bytes != 0 {
		t.Errorf("%d bytes remain without a stream", p.bytes)
	}
}
