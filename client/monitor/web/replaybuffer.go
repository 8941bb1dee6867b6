package web

import (
	"fmt"
	"strconv"
	"strings"
	"time"
)

// replayBuffer holds the most recent events of the [broadcaster], so that a [viewer] that reconnects can resume after
// the last one it received. An event's ID is "RUN-NUMBER", which browsers send back as Last-Event-ID.
//
// Each line, which shows one request or event on the bus, takes the next number. A line that was dropped by the rate
// limit is not kept. So the numbers of the events can have gaps, which count as lost.
type replayBuffer struct {
	run    string // identifies an uninterrupted run of the broadcaster; numbers are valid only within it
	last   uint64 // number of the newest line, shown or not
	events []event
	bytes  int // total size of events
}

// event is a [monitor.Line], encoded as a server-sent event.
type event struct {
	number   uint64
	audience audience
	text     []byte
}

const (
	maxReplayEvents = 4096
	maxReplayBytes  = 4 << 20
)

func newReplayBuffer(now time.Time) replayBuffer {
	return replayBuffer{run: strconv.FormatInt(now.UnixNano(), 36)}
}

// id returns the event ID of the newest line.
func (p *replayBuffer) id() string { return fmt.Sprintf("%s-%d", p.run, p.last) }

// keep appends an event, and drops the oldest ones that exceed the limits.
func (p *replayBuffer) keep(to audience, text []byte) {
	p.events = append(p.events, event{p.last, to, text})
	p.bytes += len(text)
	for p.bytes > maxReplayBytes || len(p.events) > maxReplayEvents {
		p.bytes -= len(p.events[0].text)
		// Let the garbage collector free the text, which the slice's array would keep alive.
		p.events[0] = event{}
		p.events = p.events[1:]
	}
}

// since returns the events after id up to the number until. lost is the number of events in that range that are no
// longer available. For an unknown id that number cannot be known, and lost is 1 to show that some may be missing.
func (p *replayBuffer) since(id string, until uint64) (events []event, lost int64) {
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

// catchUp queues the events that a new viewer has missed since id, followed by the stream's current ID. An empty id
// replays nothing.
func (h *broadcaster) catchUp(v *viewer, id string) {
	h.mu.Lock()
	defer h.mu.Unlock()

	// v.from is the number of the last line before the viewer joined. The lines after it are in the viewer's queue
	// already.
	var events []event
	var lost int64
	if id != "" {
		events, lost = h.replay.since(id, v.from)
	}

	var missed [][]byte
	for _, e := range events {
		// acquire counts an event against the memory limit for all viewers' queues, and fails at that limit.
		switch {
		case !e.audience.includes(v.user):
		case !h.acquire(e.text):
			lost++
		default:
			missed = append(missed, e.text)
		}
	}

	// The report of a loss precedes the replayed events.
	if lost > 0 {
		if !v.user.OwnsAll() {
			lost = 1 // do not reveal the activity of other users
		}
		v.replay(h, lostFrame(lost, "events sent while the stream was disconnected are no longer available"))
	}
	v.missed = append(v.missed, missed...)
	// An event with only an ID tells the browser where to resume, even if no further event arrives.
	v.replay(h, fmt.Appendf(nil, "id: %s-%d\n\n", h.replay.run, v.from))
}

// replay adds text to the events that are written before the viewer's queue. It drops text if the queues of all viewers
// would exceed their memory limit, maxWaiting.
func (v *viewer) replay(h *broadcaster, text []byte) {
	if h.acquire(text) {
		v.missed = append(v.missed, text)
	}
}
