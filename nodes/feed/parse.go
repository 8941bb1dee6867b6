package feed

import (
	"bytes"
	"encoding/base64"
	"encoding/json"
	"strconv"

	"dht/events"
)

// votesField begins the last field of an encoded message.
const votesField = `,"votes":[`

// parseWrites is a fast path for the JSON of a message whose votes are all writes, as a [Source] encodes them. A vote
// is one owner's report of a change. Every subscriber decodes every owner's votes, so decoding is most of the feed's
// cost. ok is false for other input.
func parseWrites(text []byte) (m Message, ok bool) {
	head, rest, _ := bytes.Cut(text, []byte(votesField))
	p := parser{rest: rest}
	// Each vote has one opening brace. The limit keeps malformed input from causing a large allocation.
	votes := make([]Vote, 0, min(bytes.Count(rest, []byte("{")), maxMessageBytes/voteOverhead))
	for more := true; more; more = !p.failed && p.skip(",") {
		votes = append(votes, p.vote())
	}

	// The fields before the votes occur once, so package json is fast enough for them.
	if p.failed || string(p.rest) != "]}" || json.Unmarshal(append(bytes.Clone(head), '}'), &m) != nil {
		return Message{}, false
	}
	m.Votes = votes
	return m, true
}

// parser reads JSON fields in a fixed order. Its methods return zero for a field that is absent. After anything
// unexpected, failed stays set, and the results must be discarded.
type parser struct {
	rest   []byte
	failed bool
}

// vote reads a [Vote] as a [Source] encodes it. It fails unless that is a put or a delete without a kind.
func (p *parser) vote() (v Vote) {
	p.check(p.skip(`{`) && v.ID.UnmarshalText(p.text(`"id":"`)) == nil && !v.ID.IsZero())
	v.Type = events.EventPut
	if !p.skip(`,"type":"put"`) {
		v.Type = events.EventDelete
		p.check(p.skip(`,"type":"delete"`))
	}
	var err error
	v.Key, err = base64.StdEncoding.AppendDecode(nil, p.text(`,"key64":"`))
	p.check(err == nil && v.Key != nil && v.Version.UnmarshalText(p.text(`,"version":"`)) == nil)
	v.Expires = p.number(`,"expires":`)
	v.Bytes = p.number(`,"bytes":`)
	v.Touch = p.skip(`,"touch":true`)
	p.check(v.Ballot.UnmarshalText(p.text(`,"ballot":"`)) == nil)
	v.Owners = int(p.number(`,"owners":`))
	v.Sent = p.skip(`,"value":true`)
	p.check(p.skip("}"))
	return v
}

// check makes the parser fail unless ok is true.
func (p *parser) check(ok bool) { p.failed = p.failed || !ok }

func (p *parser) skip(prefix string) (found bool) {
	p.rest, found = bytes.CutPrefix(p.rest, []byte(prefix))
	return found
}

func (p *parser) text(field string) (text []byte) {
	if p.skip(field) {
		text, p.rest, _ = bytes.Cut(p.rest, []byte(`"`))
	}
	return text
}

func (p *parser) number(field string) int64 {
	if !p.skip(field) {
		return 0
	}
	end := max(0, bytes.IndexAny(p.rest, ",}"))
	n, err := strconv.ParseInt(string(p.rest[:end]), 10, 64)
	p.check(err == nil)
	p.rest = p.rest[end:]
	return n
}
