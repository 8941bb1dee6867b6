package monitor

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/nats-io/nats.go"

	"dht/events"
)

// EventMessage is the [Line.Event] of a message on the subjects of a service. Its Detail is the payload, which may
// contain any bytes.
const EventMessage events.EventType = "message"

// maxShownPayload bounds the memory of the lines that wait to be shown.
const maxShownPayload = 4 << 10

// NewServiceFilter is like [NewFilter], but also accepts a pattern for the messages of services, such as "shop.>" or
// "dht.public.>". [Watch] shows those as they are.
func NewServiceFilter(s events.Subjects, pattern string) (Filter, error) {
	f, err := parseFilter(s, pattern)
	if err != nil {
		return f, err
	}
	if err = f.checkShowsAny(); err == nil {
		return f, nil
	}

	// A single token is more likely meant as a key.
	isPrivate := !f.overlaps(s.All()) && len(f.pattern) > 1
	f.isOfServices = isPrivate || slices.ContainsFunc([]string{s.AllPublic(), s.AllServed()}, f.overlaps)
	switch {
	case f.isOfServices:
	case f.overlaps(s.Ask("*")):
		return Filter{}, fmt.Errorf("%w: pattern %q: watch the requests between services on %s",
			events.ErrBadRequest, pattern, s.AllServed())
	default:
		return Filter{}, err
	}
	return f, nil
}

// IsOfServices reports whether f selects the messages of services, instead of requests and events.
func (f Filter) IsOfServices() bool { return f.isOfServices }

func (f Filter) messageLine(m *nats.Msg, at time.Time) Line {
	l := Line{
		Time:    at,
		Subject: m.Subject,
		Event:   EventMessage,
		Bytes:   int64(len(m.Data)),
		Detail:  string(m.Data[:min(len(m.Data), maxShownPayload)]),
	}

	// On any other subject, the sender could have set the header itself.
	if strings.HasPrefix(m.Subject, strings.TrimSuffix(f.subjects.AllServed(), ">")) {
		l.User = m.Header.Get(events.UserHeader)
	}
	return l
}
