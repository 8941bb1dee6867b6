package events

import (
	"errors"
	"fmt"
	"strings"
)

// Subcode tells apart errors that share a [Code]. It is optional, and is sent in the "subcode" field of an answer.
type Subcode string

// The subcodes. A program treats an unknown subcode as if there were none.
const (
	SubcodeNoAnswer    Subcode = "no-answer"    // too few of a key's owners have answered, or agree
	SubcodeKeyLocked   Subcode = "key-locked"   // a transaction is changing the key
	SubcodeKeyLength   Subcode = "key-length"   // the key is empty or too long
	SubcodeNotAdmin    Subcode = "not-admin"    // the user's role does not allow [OpApply]
	SubcodeDataMissing Subcode = "data-missing" // the node has started without the data that it had
	SubcodeReadOnly    Subcode = "read-only"    // the node serves reads, but cannot store writes
)

// subcodeError is an error with a subcode.
type subcodeError struct {
	error
	subcode Subcode
}

func (e subcodeError) Unwrap() error { return e.error }

// Errorf is like [fmt.Errorf], and gives the error the subcode c, unless that is empty.
func (c Subcode) Errorf(format string, args ...any) error {
	err := fmt.Errorf(format, args...)
	if c == "" {
		return err
	}
	return subcodeError{err, c}
}

// SubcodeOf returns the subcode of err, or "" if it has none.
func SubcodeOf(err error) Subcode {
	found, _ := errors.AsType[subcodeError](err)
	return found.subcode
}

// releasedTexts lists the text by which each subcode is recognized in the error messages of release 0.6.0 and earlier.
// Those releases send no subcode. They also search the messages of newer releases for most of these texts, so those
// messages must keep their wording.
var releasedTexts = []struct {
	text    string
	subcode Subcode
}{
	{"too few of", SubcodeNoAnswer},
	{"did not answer", SubcodeNoAnswer},
	{"a transaction is changing the key", SubcodeKeyLocked},
	{"a key is 1 to", SubcodeKeyLength},
	{"apply requires an admin", SubcodeNotAdmin},
	{"If it is lost for good, run: ", SubcodeDataMissing},
	{"node is read-only", SubcodeReadOnly},
}

// OrReleased returns c, which a node has sent with message. If c is empty, it returns the subcode that the message
// stands for in release 0.6.0 and earlier, if any.
func (c Subcode) OrReleased(message string) Subcode {
	if c != "" {
		return c
	}

	for _, released := range releasedTexts {
		if strings.Contains(message, released.text) {
			return released.subcode
		}
	}
	return ""
}
