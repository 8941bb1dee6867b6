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
	subject  string // where it hears
	prefix   []byte // of the keys
	maxValue int    // bytes of a value
	expires  time.Time
}

const (
	maxFollowers        = 64       // further ones hear of changes without values
	maxQueuedValueBytes = 16 << 20 // bytes of values that wait; further ones are left out
)

// addFollower lets who has asked for the keys of r hear of their changes for a while, with values.
func (p *Publisher) addFollower(m *nats.Msg, r *events.Request) {
	last := strings.LastIndexByte(m.Reply, '.')
	if last < 0 {
		return
	}
	f := follower{m.Reply[:last] + events.ValuesToken, bytes.Clone(r.Prefix), int(r.Values),
		p.clock.Now().Add(events.WatchFor)}
	p.mu.Lock()
	defer p.mu.Unlock()
	list := slices.DeleteFunc(p.followers.list, func(old follower) bool {
		return old.subject == f.subject || old.expires.Before(p.clock.Now())
	})
	if len(list) < maxFollowers {
		list = append(list, f)
	}
	p.followers.list = list
}

// copyValue returns a copy of the value of e if somebody wants it, else nil. The mutex is held.
func (f *followers) copyValue(e *events.Event) []byte {
	wanted := func(by follower) bool { return by.wants(e) }
	if e.Type != events.EventPut || f.bytes+len(e.Value) > maxQueuedValueBytes || !slices.ContainsFunc(f.list, wanted) {
		return nil
	}
	f.bytes += len(e.Value)
	return append([]byte{}, e.Value...)
}

func (f *follower) wants(e *events.Event) bool {
	return len(e.Value) <= f.maxValue && bytes.HasPrefix(e.Key, f.prefix)
}

// sendValue sends a change with its value to those who want it, and reports whether there are any.
func (p *Publisher) sendValue(e *events.Event) (heard bool) {
	p.mu.Lock()
	p.followers.bytes -= len(e.Value)
	list := slices.Clone(p.followers.list)
	p.mu.Unlock()
	for i := range list {
		if f := &list[i]; f.wants(e) && f.expires.After(p.clock.Now()) {
			p.buf = append(append(e.AppendTo(p.buf[:0]), '\n'), e.Value...)
			heard = p.conn.Publish(f.subject, p.buf) == nil || heard // what is too long for the bus comes without its value
		}
	}
	return heard
}
