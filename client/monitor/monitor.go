// Package monitor observes a cluster: the traffic on its bus, and the state of its nodes.
//
// A [Reader] decodes messages, a [Correlator] combines each request with its answers into a [Line], and [Watch] runs
// both on a connection. A [Snapshot] holds what the nodes report about themselves. The only effect of a monitor is that
// nodes publish their answers while it watches. See docs/guides/monitoring.md.
package monitor

import (
	"bytes"
	"time"

	"dht/events"
)

// Sight is one thing seen: an entry of a request, or an event.
type Sight struct {
	Time    time.Time
	Subject string
	Event   events.Event // its Type is empty for a request

	// Of a request:

	ID      []byte // the same in its answers; nil where neither the sender nor a reply subject gives one
	Op      events.Op
	Node    string // that it is addressed to; empty: every node
	Key     []byte // keys: the prefix
	Version events.Version
	Bytes   int64 // of the value
	Expires int64
	Outcome bool  // the node finishes it, maybe by asking others: the answer may be any owner's, and has no id
	Any     bool  // it went to the queue group, so which node has taken it is unknown; implies Outcome
	Feed    bool  // it subscribes to the change feed, and is not shown
	Fault   error // why it cannot be read
}

// Reader makes sights of messages.
type Reader struct{ subjects events.Subjects }

// NewReader reads the messages of one cluster.
func NewReader(s events.Subjects) Reader { return Reader{s} }

// Read returns what one message shows: nothing when it is not of the cluster.
// The sights keep nothing of data.
func (r Reader) Read(subject, reply string, data []byte, at time.Time) []Sight {
	if node, op, ok := r.subjects.Op(subject); ok {
		return readRequest(Sight{Time: at, Subject: subject, ID: events.ReplyID(reply), Op: op, Node: node}, data)
	}
	for _, op := range events.AnyOps() {
		if subject == r.subjects.Any(op) {
			return readRequest(Sight{Time: at, Subject: subject, Op: op, Any: true}, data)
		}
	}
	e, err := events.DecodeEvent(data)
	if err != nil || e.Type == "" || subject != r.subjects.Event(e.Node, e.Type) {
		return nil
	}
	return []Sight{{Time: at, Subject: subject, Event: e}}
}

func readRequest(s Sight, data []byte) (list []Sight) {
	if s.Op == events.OpInfo && bytes.Contains(data, []byte(`"x-from"`)) {
		return nil // nodes ask each other all the time who they are
	}
	reqs, err := events.DecodeRequests(data)
	s.Feed = err == nil && reqs[0].Feed > 0
	if s.Op == events.OpInfo || s.Op == events.OpWatch {
		return []Sight{s}
	}
	if err != nil {
		s.Fault = err
		return []Sight{s}
	}
	byReply := s.ID
	for _, r := range reqs {
		if s.ID = byReply; len(r.ID) > 0 {
			s.ID = bytes.Clone(r.ID)
		}
		if s.Outcome = r.Outcome || s.Any; s.Outcome {
			s.ID = nil
		}
		s.Key, s.Version, s.Bytes, s.Expires = bytes.Clone(r.Key), r.Version, int64(len(r.Value)), r.Expires
		if s.Op == events.OpKeys {
			s.Key = bytes.Clone(r.Prefix)
		}
		list = append(list, s)
	}
	return list
}
