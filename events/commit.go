package events

import "unicode/utf8"

// MaxShownChanges is how many keys a [CommitSummary] names.
const MaxShownChanges = 32

// CommitSummary shows a transaction to monitors, as one request.
type CommitSummary struct {
	Name string `json:"name,omitempty"` // such as "Redis MULTI"; empty for an [OpCommit]
	// Changes has the keys that were stored or deleted. If a condition has failed, it has only that key, as unchanged.
	Changes []KeyChange `json:"changes,omitempty"`
	More    int         `json:"more,omitempty"` // the changes beyond [MaxShownChanges]
}

// KeyChange is what a transaction has done to one key.
type KeyChange struct {
	Text   string `json:"key,omitempty"`
	Binary []byte `json:"key64,omitempty"` // instead of Text, if the key is not UTF-8
	Status Status `json:"status"`
}

// Add appends a change. It copies key.
func (s *CommitSummary) Add(key []byte, status Status) {
	switch {
	case len(s.Changes) == MaxShownChanges:
		s.More++
	case utf8.Valid(key):
		s.Changes = append(s.Changes, KeyChange{Text: string(key), Status: status})
	default:
		s.Changes = append(s.Changes, KeyChange{Binary: append([]byte(nil), key...), Status: status})
	}
}

// Key returns the key that has changed.
func (c KeyChange) Key() []byte { return append([]byte(c.Text), c.Binary...) }
