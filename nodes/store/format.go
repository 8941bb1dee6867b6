package store

import (
	"encoding/json"
	"fmt"

	"dht/events"
)

// Format is the number of the form in which this program writes a log and its lines. A log that says none was
// written before there were such numbers, or by a program that does not know them: both write this form.
//
// It is one higher for whatever a program that knows this number would take for damage, or leave out. Another field
// in [Ownership] is neither, as long as it may be lost.
const Format = 1

// plainOwnership is written and read as its fields say.
type plainOwnership Ownership

// MarshalJSON says the format, too.
func (w Ownership) MarshalJSON() ([]byte, error) {
	return json.Marshal(struct {
		Format int `json:"format"`
		plainOwnership
	}{Format, plainOwnership(w)})
}

// UnmarshalJSON reads nothing of a newer format, which is [events.ErrWrongFolder]: its fields may mean something else.
func (w *Ownership) UnmarshalJSON(b []byte) error {
	var says struct {
		Format int64 `json:"format"`
	}
	if err := json.Unmarshal(b, &says); err != nil {
		return err
	}
	if says.Format > Format {
		return fmt.Errorf("%w: a newer version of dht has written it (format %d, this version knows %d): use that version",
			events.ErrWrongFolder, says.Format, Format)
	}
	return json.Unmarshal(b, (*plainOwnership)(w))
}
