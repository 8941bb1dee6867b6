package store

import (
	"encoding/json"
	"fmt"
	"slices"

	"dht/events"
)

// Format is the newest log format that this program knows. A log without a number has format 1.
//
// Raise it for anything that an older program would misread or take for damage. A new field in [Ownership] that may be
// lost needs no new format.
const Format = 2

// format returns the oldest format that can hold w, so that a node can be downgraded unless it uses a newer feature.
// Format 2 adds hash tags to the maps: an older program would ignore them and look for keys on the wrong nodes.
func (w Ownership) format() int {
	if slices.ContainsFunc(w.Maps, func(c events.Cluster) bool { return c.HashTags }) {
		return 2
	}
	return 1
}

// plainOwnership is written and read as its fields say.
type plainOwnership Ownership

// MarshalJSON says the format, too.
func (w Ownership) MarshalJSON() ([]byte, error) {
	return json.Marshal(struct {
		Format int `json:"format"`
		plainOwnership
	}{w.format(), plainOwnership(w)})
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
