// Package eventlog defines the keys and values of a log.
//
// A log is a counter, such as audit/, and one key for each number, such as audit/0000000000000042. A commit changes
// both together, so each entry up to the counter has been committed. See "Logs" in docs/reference/messages.md.
package eventlog

import (
	"bytes"
	"fmt"
	"hash/crc64"
	"strconv"

	"dht/events"
)

// MaxNumber is the highest number of an entry. It has 16 digits, and JavaScript reads it exactly.
const MaxNumber = 1 << 52

// Key returns the key of entry n of a log. The keys of a log sort by number.
func Key(log []byte, n int64) []byte { return fmt.Appendf(nil, "%s%016d", log, n) }

// Number is the inverse of [Key]. It reports false for any other key.
func Number(log, key []byte) (int64, bool) {
	n, err := strconv.ParseInt(string(bytes.TrimPrefix(key, log)), 10, 64)
	return n, err == nil && n > 0 && bytes.Equal(key, Key(log, n))
}

// CheckName returns an error unless name can be that of a log. The slash keeps other numbers from being taken for
// counters.
func CheckName(name []byte) error {
	if !bytes.HasSuffix(name, []byte("/")) {
		return fmt.Errorf(`%w: the name of a log must end with a slash, as in "audit/"`, events.ErrBadRequest)
	}
	return events.CheckKey(Key(name, 0))
}

// Last returns the number in the counter of a log, which a get has answered.
func Last(log []byte, counter *events.Answer) (int64, error) {
	if counter.Status != events.StatusFound {
		return 0, nil
	}
	n, err := strconv.ParseInt(string(counter.Value), 10, 64)
	if err != nil || n < 0 || n > MaxNumber {
		return 0, fmt.Errorf("%w: %q has a value that is not the counter of a log", events.ErrNotNumber, log)
	}
	return n, nil
}

// The stored value of an entry is a line with its time, followed by the application's value. An undo or a restore can
// take a log back, so that a number is used again, even for the same value. The time tells the two entries apart. A
// version would not do, because it does not survive a dump.
const (
	headStart = `{"at":`
	headEnd   = "}\n"
)

// Encode returns the stored value of an entry. at is in Unix milliseconds.
func Encode(at int64, value []byte) []byte {
	return fmt.Appendf(nil, "%s%d%s%s", headStart, at, headEnd, value)
}

// Decode is the inverse of [Encode]. For a value that was stored in another way, it returns 0 and all of it.
func Decode(stored []byte) (at int64, value []byte) {
	rest, hasStart := bytes.CutPrefix(stored, []byte(headStart))
	digits, value, hasEnd := bytes.Cut(rest, []byte(headEnd))
	if !hasStart || !hasEnd {
		return 0, stored
	}

	at, err := strconv.ParseInt(string(digits), 10, 64)
	if err != nil {
		return 0, stored
	}
	return at, value
}

// Sum identifies an entry by its stored value.
func Sum(stored []byte) string {
	return fmt.Sprintf("%016x", crc64.Checksum(stored, crc64.MakeTable(crc64.ECMA)))
}
