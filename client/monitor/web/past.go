package web

import (
	"fmt"
	"strconv"
	"strings"
	"time"

	"dht/client/monitor"
)

// past is what was shown last, for viewers that come back: they name the last event that they have seen, and the
// stream goes on behind it.
type past struct {
	run    string // of what is watched without a break: numbers of another one say nothing
	last   uint64 // number of the newest line, shown or not
	events []event
	bytes  int // of all events
}

// event is a line as it is sent.
type event struct {
	number uint64
	key    []byte // that it is about, if any
	text   []byte
}

const (
	pastEvents = 4096
	pastBytes  = 4 << 20
)

func newPast(now time.Time) past { return past{run: strconv.FormatInt(now.UnixNano(), 36)} }

// id names the newest line.
func (p *past) id() string { return fmt.Sprintf("%s-%d", p.run, p.last) }

// keep keeps an event, and as many of those before it as there is room for.
func (p *past) keep(key, text []byte) {
	p.events = append(p.events, event{p.last, key, text})
	p.bytes += len(text)
	for p.bytes > pastBytes || len(p.events) > pastEvents {
		p.bytes -= len(p.events[0].text)
		p.events[0] = event{}
		p.events = p.events[1:]
	}
}

// since gives what has come since the event with an id, up to the one with that number, and how many lines are not
// there any more: one, where nobody knows.
func (p *past) since(id string, until uint64) (events []event, lost int64) {
	run, text, _ := strings.Cut(id, "-")
	seen, err := strconv.ParseUint(text, 10, 64)
	if err != nil || run != p.run || seen > until {
		return nil, 1
	}
	for _, e := range p.events {
		if e.number > seen && e.number <= until {
			events = append(events, e)
		}
	}
	return events, int64(until-seen) - int64(len(events))
}

// catchUp gives a viewer that has just come what it has missed since it saw the event with that id; empty: it has seen
// none. Then it says where the stream goes on.
func (h *hub) catchUp(v *viewer, id string) {
	h.mu.Lock()
	defer h.mu.Unlock()
	var events []event
	var lost int64
	if id != "" {
		events, lost = h.past.since(id, v.from)
	}
	var missed [][]byte
	for _, e := range events {
		switch {
		case len(e.key) > 0 && !v.user.Owns(e.key):
		case !h.wait(e.text):
			lost++
		default:
			missed = append(missed, e.text)
		}
	}
	if lost > 0 {
		if !v.user.Owns(nil) {
			lost = 1 // how much others do is not for everybody
		}
		v.miss(h, frame("lost", monitor.Line{Time: time.Now(), Lost: lost,
			Detail: "events sent while the stream was disconnected are no longer available"}))
	}
	v.missed = append(v.missed, missed...)
	v.miss(h, fmt.Appendf(nil, "id: %s-%d\n\n", h.past.run, v.from))
}

func (v *viewer) miss(h *hub, text []byte) {
	if h.wait(text) {
		v.missed = append(v.missed, text)
	}
}
