package web

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"

	"dht/client"
	"dht/events"
)

// precondition holds the If-Match and If-None-Match headers (RFC 9110, 13.1). An entity tag is a quoted version.
type precondition struct {
	match     *tags // the current version must be one of these
	noneMatch *tags // the current version must be none of these
}

// tags holds the entity tags of one header.
type tags struct {
	any  bool // "*", which matches any existing value
	list []tag
}

type tag struct {
	text string // without its quotes
	weak bool
}

// tagOf returns the entity tag of a version.
func tagOf(v events.Version) string { return `"` + v.String() + `"` }

func preconditionOf(r *http.Request) (p precondition, err error) {
	p.match, err = parseTags(r.Header, "If-Match")
	if err == nil {
		p.noneMatch, err = parseTags(r.Header, "If-None-Match")
	}
	return p, err
}

// parseTags parses a header, which may span several lines. It returns nil if the header is absent.
func parseTags(h http.Header, field string) (*tags, error) {
	lines := h.Values(field)
	if lines == nil {
		return nil, nil
	}
	text := strings.TrimSpace(strings.Join(lines, ","))
	if text == "*" {
		return &tags{any: true}, nil
	}

	t := &tags{}
	for rest := strings.TrimLeft(text, listSeparators); rest != ""; {
		one, after, ok := nextTag(rest)
		if !ok {
			return nil, fmt.Errorf(`%w: %s: %q is neither * nor a list of entity tags like "VERSION", with their quotes`,
				events.ErrBadRequest, field, text)
		}
		t.list = append(t.list, one)
		rest = after
	}
	if len(t.list) == 0 {
		return nil, fmt.Errorf("%w: %s is empty", events.ErrBadRequest, field)
	}
	return t, nil
}

// listSeparators holds the characters that separate list members. Empty members are ignored (RFC 9110, 5.6.1).
const listSeparators = ", \t"

// nextTag consumes one entity tag and the separators after it.
func nextTag(text string) (t tag, rest string, ok bool) {
	text, t.weak = strings.CutPrefix(text, "W/")
	if text, ok = strings.CutPrefix(text, `"`); !ok {
		return t, "", false
	}
	t.text, rest, ok = strings.Cut(text, `"`)
	// The closing quote is missing, or the tag contains a space or a control character.
	if !ok ||
		strings.ContainsFunc(t.text, func(r rune) bool { return r <= ' ' || r == 0x7f }) {
		return t, "", false
	}
	next := strings.TrimLeft(rest, listSeparators)
	// Another tag may follow only after a comma.
	return t, next, next == "" || strings.Contains(rest[:len(rest)-len(next)], ",")
}

// allows reports whether p holds for the current version, which is zero if the key does not exist.
func (p precondition) allows(current events.Version) bool {
	if p.match != nil && !p.match.matches(current, false) {
		return false
	}
	return p.noneMatch == nil || !p.noneMatch.matches(current, true)
}

// matches reports whether one of the tags matches the current version. A weak tag, W/"VERSION", counts only with
// weakToo: RFC 9110 allows it for If-None-Match, but not for If-Match.
func (t *tags) matches(current events.Version, weakToo bool) bool {
	if current.IsZero() {
		return false
	}
	return t.any ||
		slices.ContainsFunc(t.list, func(t tag) bool { return t.text == current.String() && (weakToo || !t.weak) })
}

// asCondition returns the single write condition that is equivalent to p, if p has only one header and that is "*".
// Otherwise it returns nil. At least one header must be set.
func (p precondition) asCondition() client.Option {
	switch {
	case p.noneMatch == nil && p.match.any:
		return client.IfPresent()
	case p.match == nil && p.noneMatch.any:
		return client.IfAbsent()
	}
	return nil
}

// ifCurrent returns the condition that the key has the given version, or is absent if that is zero.
func ifCurrent(current events.Version) client.Option {
	if current.IsZero() {
		return client.IfAbsent()
	}
	return client.IfVersion(current)
}

// maxTries limits the attempts at a write. An attempt is repeated if a concurrent write has changed the version, and
// the new version still satisfies the precondition.
const maxTries = 16

// write atomically checks p and executes a put or delete. If p does not hold, the result has StatusUnchanged, and its
// Before is the current version.
func (s *site) write(ctx context.Context, key []byte, p precondition,
	do func(...client.Option) (client.Result, error)) (client.Result, error) {
	if p.match == nil && p.noneMatch == nil {
		return do()
	}
	if condition := p.asCondition(); condition != nil {
		return do(condition)
	}

	// No single condition expresses p. So check it here against a version, and write only if that version is current. A
	// write that fails returns the actual version, with which the next attempt begins.
	current, err := s.guess(ctx, key, p)
	if err != nil {
		return client.Result{}, err
	}
	for range maxTries {
		if !p.allows(current) {
			return client.Result{Key: key, Status: events.StatusUnchanged, Before: current},
				fmt.Errorf("%w: precondition failed", events.ErrRefused)
		}
		result, err := do(ifCurrent(current))
		if result.Status != events.StatusUnchanged {
			return result, err
		}
		current = result.Before
	}
	return client.Result{}, fmt.Errorf("%w: the key keeps changing; nothing was written, try again", events.ErrBusy)
}

// guess returns the version to try first. If If-Match has exactly one tag, and p allows that version, no read is
// needed. Otherwise guess reads the current version.
func (s *site) guess(ctx context.Context, key []byte, p precondition) (events.Version, error) {
	if p.match != nil && len(p.match.list) == 1 {
		if v, err := events.ParseVersion([]byte(p.match.list[0].text)); err == nil && p.allows(v) {
			return v, nil
		}
	}
	result, err := s.Client.Get(ctx, key)
	if errors.Is(err, events.ErrNotFound) {
		return events.Version{}, nil
	}
	return result.Version, err
}

// preconditionFailed responds with status 412 and the current version.
func preconditionFailed(w http.ResponseWriter, current events.Version, err error) {
	if !current.IsZero() {
		w.Header().Set("ETag", tagOf(current))
	}
	failWith(w, http.StatusPreconditionFailed, err)
}
