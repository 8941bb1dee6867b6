package monitor

import (
	"encoding/json"
	"time"

	"dht/client"
	"dht/events"
)

// Line is one item of a monitor's output: a request with the answers of the nodes (Op is set), another event at a node
// (Event is set), a loss (Lost is set), or a note about the monitor, such as a reconnect (only Time, Detail and
// perhaps Caveat are set).
type Line struct {
	Time    time.Time // when the monitor saw the request or event
	Subject string    // empty for a request that came over TCP
	Op      events.Op
	Event   events.EventType
	Node    string // the request's target (empty for a broadcast), or the event's source
	Key     []byte // for a listing, the prefix
	Version events.Version
	Bytes   int64 // size of the value
	Expires int64 // Unix milliseconds; 0 means never
	Answers []Answer
	Outcome events.Status // of the request as a whole; empty if the answers do not show it
	Cause   string        // why the request has failed, if it has
	Took    time.Duration // from the request to its last answer; at least the longest Took of Answers
	Detail  string        // an event's detail, a decoding error, or the cause of a loss
	Lost    int64         // number of messages or lines lost
	Caveat  bool          // the note describes how the monitor works, and reports nothing that has happened

	// User is the sender of an [EventMessage] that a node has relayed.
	User string

	// Commit is set for a transaction. Key is then its first key, and the answer is from the node that has run it.
	Commit *events.CommitSummary
}

// Answer is one node's report of how it has handled a request.
type Answer struct {
	Node   string
	Status events.Status // StatusSilent if an expected answer was not published
	Detail string        // the reason for a refusal
	Took   time.Duration // as measured by the node
}

// lineJSON is the JSON form of a [Line]. Subject is a pointer, so that an empty subject can be printed. US is Took in
// microseconds.
type lineJSON struct {
	Time    string           `json:"time"`
	Subject *string          `json:"subject,omitempty"`
	Event   events.EventType `json:"event,omitempty"`
	Op      events.Op        `json:"op,omitempty"`
	Node    string           `json:"node,omitempty"`
	User    string           `json:"user,omitempty"`
	client.KeyText
	Version events.Version        `json:"version,omitzero"`
	Bytes   int64                 `json:"bytes,omitempty"`
	Expires int64                 `json:"expires,omitempty"`
	Answers []answerJSON          `json:"answers,omitempty"`
	Commit  *events.CommitSummary `json:"commit,omitempty"`
	Outcome events.Status         `json:"outcome,omitempty"`
	Cause   string                `json:"cause,omitempty"`
	US      int64                 `json:"us,omitempty"`
	Detail  string                `json:"detail,omitempty"`
	Lost    int64                 `json:"lost,omitempty"`
}

type answerJSON struct {
	Node   string        `json:"node"`
	Status events.Status `json:"status"`
	Detail string        `json:"detail,omitempty"`
	US     int64         `json:"us,omitempty"`
}

// MarshalJSON encodes the line as `dht monitor --json` prints it. Zero fields are omitted, except a request's subject.
// A key that is not UTF-8 appears in base64 as "key64".
func (l Line) MarshalJSON() ([]byte, error) {
	out := lineJSON{
		Time: l.Time.UTC().Format("2006-01-02T15:04:05.000Z"), Event: l.Event, Op: l.Op, Node: l.Node,
		KeyText: client.TextOf(l.Key), Version: l.Version,
		Bytes: l.Bytes, Expires: l.Expires, US: l.Took.Microseconds(), Detail: l.Detail, Lost: l.Lost,
		Outcome: l.Outcome, Cause: l.Cause, Commit: l.Commit, User: l.User,
	}
	if l.Op != "" || l.Event != "" {
		out.Subject = &l.Subject
	}
	for _, a := range l.Answers {
		out.Answers = append(out.Answers, answerJSON{a.Node, a.Status, a.Detail, a.Took.Microseconds()})
	}
	return json.Marshal(out)
}
