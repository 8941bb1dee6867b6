package feed

import (
	"bytes"
	"encoding/json"
	"fmt"

	"dht/events"
)

// Change is a change of one key that a quorum of its owners has stored.
type Change struct {
	ID      events.Version   `json:"id"`   // holds the time on the node's clock
	Type    events.EventType `json:"type"` // put, delete or expire
	Key     []byte           `json:"key64"`
	Version events.Version   `json:"version"`           // the version that readers see
	Expires int64            `json:"expires,omitempty"` // Unix milliseconds; 0 means never
	Bytes   int64            `json:"bytes,omitempty"`   // size of the value
	Touch   bool             `json:"touch,omitempty"`   // a put that changed only the expiry time
	Node    string           `json:"-"`                 // the first owner that reported it
	Value   []byte           `json:"-"`                 // nil unless it was requested and sent
}

// Vote reports that one owner has stored a record, or that a value has expired there.
type Vote struct {
	Change
	Kind Kind `json:"kind,omitempty"`
	// Ballot is the version under which the record is stored, if that is not Version. Only votes with the same ballot
	// add up to a quorum.
	Ballot events.Version `json:"ballot,omitzero"`
	Owners int            `json:"owners,omitempty"` // how many nodes vote on the key; 0 if this one decides alone
	Sent   bool           `json:"value,omitempty"`  // the value is part of the message

	// Tentative marks an expiry that only the owner's clock has found. Another owner may be writing a renewal that it
	// has decided in time, and that this owner has yet to receive.
	Tentative bool `json:"tentative,omitempty"`

	encoded []byte // the JSON of the fields above, if a Source has cached it
}

// Kind says why an owner stored a record.
type Kind string

// The kinds of votes.
const (
	Write Kind = ""     // a client wrote it
	Copy  Kind = "copy" // a read or repair brought it to an owner that lacked it
	Held  Kind = "held" // the owner had it already, or has just become an owner
	// Unsure is the expiry of a value that may have been replaced on another node, or by a write that this node has
	// under way. Only a read can confirm it.
	Unsure Kind = "unsure"
)

// Message is one message of a stream, which a node's [Source] sends to one subscriber. A message without votes is a
// progress marker: its Seq shows the subscriber whether it has missed any votes, and how many.
type Message struct {
	Node   string         `json:"node"`
	Stream events.Version `json:"stream"` // changes when the node restarts or has forgotten the subscriber
	Seq    uint64         `json:"seq"`    // the number of votes before this message, including those that were dropped
	// Elapsed is the time in milliseconds from the subscriber's request until the node completed this message. The
	// subscriber knows when it sent that request, and so knows the age of the message even if the wall clocks disagree.
	Elapsed  int64               `json:"elapsed_ms"`
	Interval events.BeatInterval `json:"beat_interval,omitempty"` // between markers
	Epoch    uint64              `json:"epoch"`                   // of the node's cluster map
	Streams  int                 `json:"streams,omitempty"`       // how many the node has
	Ack      bool                `json:"ack,omitempty"`           // asks the subscriber to renew its request now
	Late     bool                `json:"late,omitempty"`          // see [Request.Late]; set only while Seq is 0
	Votes    []Vote              `json:"votes,omitempty"`
	// Code ends the stream: the node is stopping, has too many subscribers, or refuses the user.
	Code  events.Code `json:"code,omitempty"`
	Error string      `json:"error,omitempty"`
}

// Encode returns the message as a line of JSON, followed by the values of its votes.
func (m *Message) Encode() []byte { return m.appendTo(nil) }

func (v *Vote) encode() []byte {
	if v.encoded != nil {
		return v.encoded
	}
	text, _ := json.Marshal(v) // these fields always encode
	return text
}

// appendTo appends the encoded message. It splices the votes in by hand, so that their cached encodings are used.
func (m *Message) appendTo(data []byte) []byte {
	head := *m
	head.Votes = nil
	text, _ := json.Marshal(&head) // these fields always encode
	data = append(data, text...)
	if len(m.Votes) > 0 {
		// Reopen the object by dropping its closing brace. The last comma is dropped likewise.
		data = append(data[:len(data)-1], votesField...)
		for i := range m.Votes {
			data = append(append(data, m.Votes[i].encode()...), ',')
		}
		data = append(data[:len(data)-1], "]}"...)
	}

	data = append(data, '\n')
	for i := range m.Votes {
		if m.Votes[i].Sent {
			data = append(data, m.Votes[i].Value...)
		}
	}
	return data
}

// Decode parses the result of [Message.Encode]. The values alias data. Every failure is [events.ErrBadRequest].
func Decode(data []byte) (m Message, err error) {
	head, values, found := bytes.Cut(data, []byte("\n"))
	if !found {
		values = []byte{} // an empty value that was sent is not nil
	}

	// parseWrites is a fast path for the most common message, whose votes are all writes.
	m, ok := parseWrites(head)
	if !ok {
		err = json.Unmarshal(head, &m)
	}
	if err != nil {
		return Message{}, fmt.Errorf("%w: decode feed message: %v", events.ErrBadRequest, err)
	}
	if m.Node == "" || m.Stream.IsZero() {
		return Message{}, fmt.Errorf("%w: decode feed message: it names no node or stream", events.ErrBadRequest)
	}

	// The values follow the line in the order of their votes.
	for i := range m.Votes {
		v := &m.Votes[i]
		v.Node = m.Node
		if !v.Sent {
			continue
		}
		if v.Bytes < 0 || v.Bytes > int64(len(values)) {
			return Message{}, fmt.Errorf("%w: decode feed message: a value is cut off", events.ErrBadRequest)
		}
		v.Value = values[:v.Bytes:v.Bytes]
		values = values[v.Bytes:]
	}
	return m, nil
}
