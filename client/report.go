package client

import (
	"bytes"
	"encoding/json"
	"time"
	"unicode/utf8"

	"dht/events"
	"dht/nodes/placement"
)

// The report types are the JSON output of the command line (--json) and of the HTTP API. They are a stable format:
// fields are only ever added.

// KeyText is the JSON form of a key. A key that is not valid UTF-8 is in Key64 instead of Key.
type KeyText struct {
	Key   string `json:"key,omitempty"`
	Key64 []byte `json:"key64,omitempty"`
}

// TextOf returns the JSON form of key.
func TextOf(key []byte) KeyText {
	if utf8.Valid(key) {
		return KeyText{Key: string(key)}
	}
	return KeyText{Key64: key}
}

// AnswerReport is the JSON form of one node's answer.
type AnswerReport struct {
	Node   string        `json:"node"`
	Status events.Status `json:"status"`
	Owner  int           `json:"owner,omitempty"`
	Reason string        `json:"reason,omitempty"`
	Error  string        `json:"error,omitempty"`
	Code   events.Code   `json:"code,omitempty"`

	// The following fields are set only in an [ExplainReport].

	Version events.Version `json:"version,omitzero"`
	Behind  bool           `json:"behind,omitempty"` // another owner has a newer version
}

func reportAnswers(answers []events.Answer) []AnswerReport {
	list := make([]AnswerReport, len(answers))
	for i, a := range answers {
		list[i] = AnswerReport{Node: a.Node, Status: a.Status, Owner: a.Owner, Reason: a.Reason, Error: a.Error,
			Code: a.Code}
	}
	return list
}

// WriteReport is the JSON form of the [Result] of a put or delete.
type WriteReport struct {
	KeyText
	Status  events.Status  `json:"status"`
	Version events.Version `json:"version,omitzero"`
	Answers []AnswerReport `json:"answers"`
}

// Report returns the JSON form of the result of a put or delete.
func (r Result) Report() WriteReport {
	return WriteReport{TextOf(r.Key), r.Status, r.Version, reportAnswers(r.Answers())}
}

// TrialReport is the JSON form of one rule's evaluation for a key.
type TrialReport struct {
	Node   string `json:"node"`
	Rule   string `json:"rule"`
	Claims bool   `json:"claims"`
	Why    string `json:"why"`
}

// ExplainReport is the JSON form of an [Explanation].
type ExplainReport struct {
	KeyText
	Hashes  map[placement.Hash]string `json:"hashes"`
	Rules   []TrialReport             `json:"rules"`
	Owners  []string                  `json:"owners"`
	Source  string                    `json:"source"` // where the rules came from: "cluster", or a file if no node answers
	Answers []AnswerReport            `json:"answers"`
	Copies  events.Copies             `json:"copies"`
	// Tag is the key's hash tag, if the hashes were computed from one. Tag64 replaces it if it is not valid UTF-8.
	Tag   string `json:"tag,omitempty"`
	Tag64 []byte `json:"tag64,omitempty"`
}

// FromCluster is the [ExplainReport.Source] of rules that came from the nodes.
const FromCluster = "cluster"

// Report returns the JSON form of e. source is [FromCluster], or the file that the rules came from.
func (e Explanation) Report(source string) ExplainReport {
	out := ExplainReport{KeyText: TextOf(e.Key), Copies: e.Copies, Hashes: e.Hashes, Owners: e.Owners, Source: source,
		Answers: reportAnswers(e.Answers)}
	tag := TextOf(e.Tag)
	out.Tag = tag.Key
	out.Tag64 = tag.Key64
	for i, a := range e.Answers {
		out.Answers[i].Version = a.Version
		out.Answers[i].Behind = e.Behind(a.Node)
	}
	for _, t := range e.Trials {
		out.Rules = append(out.Rules, TrialReport{t.Node, t.Rule, t.Claims, t.Why})
	}
	return out
}

// KeyReport is the JSON form of a [Key].
type KeyReport struct {
	KeyText
	Node    string         `json:"node"`
	Version events.Version `json:"version"`
	Expires int64          `json:"expires,omitempty"` // Unix milliseconds
	Bytes   int64          `json:"bytes"`             // size of the value
	Nodes   []string       `json:"nodes,omitempty"`   // all holders, if there are several
}

// Report returns the JSON form of k.
func (k Key) Report() KeyReport {
	r := KeyReport{TextOf(k.Key), k.Node, k.Version, k.Expires, k.Bytes, nil}
	if len(k.Nodes) > 1 {
		r.Nodes = k.Nodes
	}
	return r
}

// ChangeReport is the JSON form of a [Change].
type ChangeReport struct {
	Time  time.Time        `json:"time"`
	Event events.EventType `json:"event"`
	KeyText
	Node    string         `json:"node"`
	Version events.Version `json:"version"`
	Expires int64          `json:"expires,omitempty"` // Unix milliseconds
	Bytes   int64          `json:"bytes"`             // size of the value
	Value   *string        `json:"value,omitempty"`   // if requested; Value64 replaces it if it is not valid UTF-8
	Value64 []byte         `json:"value64,omitempty"`
	Detail  string         `json:"detail,omitempty"` // why the watch is behind
}

// MarshalJSON omits the fields of a key if the change is only a marker of the watch's state; see
// [WatchOptions.Current].
func (r ChangeReport) MarshalJSON() ([]byte, error) {
	type fields ChangeReport // without this method
	var v any = fields(r)
	if r.Event == events.EventCurrent || r.Event == events.EventBehind {
		v = struct {
			Time   time.Time        `json:"time"`
			Event  events.EventType `json:"event"`
			Detail string           `json:"detail,omitempty"`
		}{r.Time, r.Event, r.Detail}
	}

	var buf bytes.Buffer
	out := json.NewEncoder(&buf)
	out.SetEscapeHTML(false) // that is the choice of the caller's encoder
	err := out.Encode(v)
	return buf.Bytes(), err
}

// Report returns the JSON form of c.
func (c Change) Report() ChangeReport {
	r := ChangeReport{Time: c.ID.Time().UTC(), Event: c.Type, KeyText: TextOf(c.Key), Node: c.Node, Version: c.Version,
		Expires: c.Expires, Bytes: c.Bytes, Detail: c.Why}
	if c.Value != nil {
		r.Value, r.Value64 = textOrBytes(c.Value)
	}
	return r
}
