package bus

import (
	"bytes"
	"slices"
	"strings"
	"time"

	"github.com/nats-io/nats.go"

	"dht/events"
)

// followers are those who want changes with their values, sent to them alone: not everybody who may hear that a key has
// changed may read it. The publisher's mutex guards them.
type followers struct {
	list  []follower
	bytes int // of the values that wait to be sent
}

// follower asks again in time, as whoever watches answers does.
type follower struct {
	subject string // where it hears
	prefix  []byte // of the keys
	most    int    // bytes of a value
	until   time.Time
}

const (
	maxFollowers = 64       // further ones hear of changes without values
	maxValues    = 16 << 20 // bytes of values that wait; further ones are left out
)

// follow lets who has asked for the keys of r hear of their changes for a while, with values.
func (p *Publisher) follow(m *nats.Msg, r *events.Request) {
	last := strings.LastIndexByte(m.Reply, '.')
	if last < 0 {
		return
	}
	f := follower{m.Reply[:last] + events.ValuesToken, bytes.Clone(r.Prefix), int(r.Values),
		p.clock.Now().Add(events.WatchFor)}
	p.mu.Lock()
	defer p.mu.Unlock()
	list := slices.DeleteFunc(p.followers.list, func(old follower) bool {
		return old.subject == f.subject || old.until.Before(p.clock.Now())
	})
	if len(list) < maxFollowers {
		list = append(list, f)
	}
	p.followers.list = list
}

// keep returns a copy of the value of e if somebody wants it, else nil. The mutex is held.
func (f *followers) keep(e *events.Event) []byte {
	wanted := func(by follower) bool { return by.wants(e) }
	if e.Type != events.EventPut || f.bytes+len(e.Value) > maxValues || !slices.ContainsFunc(f.list, wanted) {
		return nil
	}
	f.bytes += len(e.Value)
	return append([]byte{}, e.Value...)
}

func (f *follower) wants(e *events.Event) bool {
	return len(e.Value) <= f.most && bytes.HasPrefix(e.Key, f.prefix)
}

// sendValue sends a change with its value to those who want it, and reports whether there are any.
func (p *Publisher) sendValue(e *events.Event) (heard bool) {
	p.mu.Lock()
	p.followers.bytes -= len(e.Value)
	list := slices.Clone(p.followers.list)
	p.mu.Unlock()
	for i := range list {
		if f := &list[i]; f.wants(e) && f.until.After(p.clock.Now()) {
			p.text = append(append(e.AppendTo(p.text[:0]), '\n'), e.Value...)
			heard = p.conn.Publish(f.subject, p.text) == nil || heard // what is too long for the bus comes without its value
		}
	}
	return heard
}
