package client

import (
	"time"
	"unicode/utf8"

	"dht/events"
	"dht/nodes/placement"
)

// Reports are results as JSON, on the command line (`--json`) and
// over HTTP: a contract, fields are only ever added.

// KeyText is a key in JSON: key64 stands for key when it is not UTF-8.
type KeyText struct {
	Key   string `json:"key,omitempty"`
	Key64 []byte `json:"key64,omitempty"`
}

// TextOf is key in JSON.
func TextOf(key []byte) KeyText {
	if utf8.Valid(key) {
		return KeyText{Key: string(key)}
	}
	return KeyText{Key64: key}
}

// AnswerReport is what one node answered.
type AnswerReport struct {
	Node   string        `json:"node"`
	Status events.Status `json:"status"`
	Owner  int           `json:"owner,omitempty"`
	Reason string        `json:"reason,omitempty"`
	Error  string        `json:"error,omitempty"`
	Code   events.Code   `json:"code,omitempty"`

	// Of an explanation.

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

// WriteReport is what became of a put or a delete.
type WriteReport struct {
	KeyText
	Status  events.Status  `json:"status"`
	Version events.Version `json:"version,omitzero"`
	Answers []AnswerReport `json:"answers"`
}

// Report says what became of a put or a delete.
func (r Result) Report() WriteReport {
	return WriteReport{TextOf(r.Key), r.Status, r.Version, reportAnswers(r.Answers())}
}

// TrialReport is one rule tried on a key.
type TrialReport struct {
	Node   string `json:"node"`
	Rule   string `json:"rule"`
	Claims bool   `json:"claims"`
	Why    string `json:"why"`
}

// ExplainReport is an [Explanation].
type ExplainReport struct {
	KeyText
	Hashes  map[placement.Hash]string `json:"hashes"`
	Rules   []TrialReport             `json:"rules"`
	Owners  []string                  `json:"owners"`
	Source  string                    `json:"source"` // of the rules: "cluster", or the file when no node answers
	Answers []AnswerReport            `json:"answers"`
	Copies  events.Copies             `json:"copies"`
	// Tag is the key's hash tag if the hashes are of that; tag64 stands for it when it is not UTF-8.
	Tag   string `json:"tag,omitempty"`
	Tag64 []byte `json:"tag64,omitempty"`
}

// FromCluster is the source of an explanation whose rules the nodes gave.
const FromCluster = "cluster"

// Report is the explanation as JSON; source says whose rules they are.
func (e Explanation) Report(source string) ExplainReport {
	out := ExplainReport{KeyText: TextOf(e.Key), Copies: e.Copies, Hashes: e.Hashes, Owners: e.Owners, Source: source,
		Answers: reportAnswers(e.Answers)}
	tag := TextOf(e.Tag)
	out.Tag, out.Tag64 = tag.Key, tag.Key64
	for i, a := range e.Answers {
		out.Answers[i].Version, out.Answers[i].Behind = a.Version, e.Behind(a.Node)
	}
	for _, t := range e.Trials {
		out.Rules = append(out.Rules, TrialReport{t.Node, t.Rule, t.Claims, t.Why})
	}
	return out
}

// KeyReport is one key of a listing.
type KeyReport struct {
	KeyText
	Node    string         `json:"node"`
	Version events.Version `json:"version"`
	Expires int64          `json:"expires,omitempty"` // unix milliseconds
	Bytes   int64          `json:"bytes"`             // of the value
	Nodes   []string       `json:"nodes,omitempty"`   // all that have it, where several do
}

// Report says where a key is.
func (k Key) Report() KeyReport {
	r := KeyReport{TextOf(k.Key), k.Node, k.Version, k.Expires, k.Bytes, nil}
	if len(k.Nodes) > 1 {
		r.Nodes = k.Nodes
	}
	return r
}

// ChangeReport is one change of a key.
type ChangeReport struct {
	Time  time.Time        `json:"time"`
	Event events.EventType `json:"event"`
	KeyText
	Node    string         `json:"node"`
	Version events.Version `json:"version"`
	Expires int64          `json:"expires,omitempty"` // unix milliseconds
	Bytes   int64          `json:"bytes"`             // of the value
	Value   *string        `json:"value,omitempty"`   // where values are wanted; value64 stands for it when it is not UTF-8
	Value64 []byte         `json:"value64,omitempty"`
}

// Report is the change as JSON.
func (c Change) Report() ChangeReport {
	r := ChangeReport{Time: c.ID.Time().UTC(), Event: c.Type, KeyText: TextOf(c.Key), Node: c.Node, Version: c.Version,
		Expires: c.Expires, Bytes: c.Bytes}
	if c.Value != nil {
		r.Value, r.Value64 = textOrBytes(c.Value)
	}
	return r
}
