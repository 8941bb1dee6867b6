package replay

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"dht/events"
)

// UncertainError lists the keys whose past value cannot be determined. It matches [events.ErrUnknown].
type UncertainError struct {
	Keys        [][]byte
	Cause       error // why nodes could not answer; nil if all did
	Unconfirmed bool  // some of the keys have values that [Selection.Unconfirmed] would accept
}

func (e *UncertainError) Error() string {
	const maxNamed = 20
	var names []string
	for _, key := range e.Keys[:min(len(e.Keys), maxNamed)] {
		names = append(names, fmt.Sprintf("%q", key))
	}
	if len(e.Keys) > maxNamed {
		names = append(names, fmt.Sprintf("and %d more", len(e.Keys)-maxNamed))
	}

	cause := "they were written as a node crashed or slept, or while keys moved or clocks disagreed; " +
		"choose a time or a version that dht history shows for them"
	if e.Cause != nil {
		cause = e.Cause.Error()
	}
	return fmt.Sprintf("the values of these keys at that time cannot be determined: %s: %s",
		strings.Join(names, ", "), cause)
}

func (e *UncertainError) Unwrap() error { return events.ErrUnknown }

// GapError reports that the state of a prefix may lack keys, because too few of their owners have answered. Not all of
// those keys can be named. So a GapError does not match [UncertainError], which promises that all keys beyond its list
// are known.
type GapError struct {
	Prefix    []byte
	Uncertain UncertainError // the missing keys that can be named, in order, and the cause

	unanswered func(key []byte) bool
}

func (e *GapError) Error() string {
	keys := "keys"
	if len(e.Prefix) > 0 {
		keys = fmt.Sprintf("keys with prefix %q", e.Prefix)
	}
	if errors.As(e.Uncertain.Cause, new(cutError)) {
		return fmt.Sprintf("some %s may be missing: %v", keys, e.Uncertain.Cause)
	}
	return fmt.Sprintf("some %s may be missing, because too few nodes can answer for that time: %v",
		keys, e.Uncertain.Cause)
}

func (e *GapError) Unwrap() error { return e.Uncertain.Cause }

// Hides reports whether a key that the state lacks may have existed.
func (e *GapError) Hides(key []byte) bool {
	_, named := slices.BinarySearchFunc(e.Uncertain.Keys, key, bytes.Compare)
	// unanswered reports whether too few owners of a key have answered. If it is nil, any key may be hidden.
	return named || e.unanswered == nil || e.unanswered(key)
}

// tooEarlyError reports that the history of a node begins after the requested time.
type tooEarlyError struct {
	node  string
	since int64
}

func (e tooEarlyError) Error() string {
	return fmt.Sprintf("the history of %s begins at %s", e.node, formatTime(e.since))
}

func formatTime(t int64) string { return time.UnixMilli(t).Format("2006-01-02T15:04:05.000Z07:00") }

func (e tooEarlyError) Unwrap() error { return events.ErrRefused }

// noAnswer explains why no node has reported a cluster map.
func noAnswer(missing map[string]error) error {
	err := causes(missing)
	switch {
	case err == nil:
		return fmt.Errorf("%w: no node has a history for that time; choose a later one", events.ErrRefused)
	case errors.As(err, new(tooEarlyError)):
		return fmt.Errorf("%w; choose a later time, or load a dump", err)
	}
	return err
}
