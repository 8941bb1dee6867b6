package events

import (
	"fmt"
)

// capabilities is the part of an info message by which the last release recognizes a node as current. It would fall
// back to protocols that no longer exist if these fields were missing. So [EncodeInfo] always sends them.
//
// That release also expects four constants in other messages: "revision" in a delegated transaction, "numbered" in a
// TCP hello, "Backward" in a page of history, and "confines" in a request to join.
type capabilities struct {
	Outcomes      bool `json:"outcomes"`
	Routes        bool `json:"reports_routes"`
	Intents       bool `json:"intents"`
	Authors       bool `json:"authors"`
	HashTags      bool `json:"knows_hash_tags"`
	Confines      bool `json:"confines"`
	Recalls       bool `json:"recalls"`
	LockExpiries  bool `json:"lock_expiries"` // the newest: a node without it is too old
	RedisRevision int  `json:"redis_revision"`
}

// RedisRevision returns the constant that the last release expects in an info and in a delegated transaction.
func RedisRevision() int { return 4 }

// infoMessage is an [Info] as it is sent.
type infoMessage struct {
	Info
	capabilities
}

func newInfoMessage(i Info) infoMessage {
	i.History.Supported = true
	i.History.Authors = true
	return infoMessage{i, capabilities{
		Outcomes:      true,
		Routes:        true,
		Intents:       true,
		Authors:       true,
		HashTags:      true,
		Confines:      true,
		Recalls:       true,
		LockExpiries:  true,
		RedisRevision: RedisRevision(),
	}}
}

// ErrOldRelease reports a node that is too old to share a cluster with this release. Beside it, transactions could be
// lost. It matches [ErrConfig].
var ErrOldRelease = fmt.Errorf("%w", ErrConfig)

// checkRelease returns [ErrOldRelease] if the sender of m is too old.
func (m *infoMessage) checkRelease() error {
	isShort := m.Started.IsZero() // such an info only names a node and its map
	if m.LockExpiries || isShort {
		return nil
	}
	return fmt.Errorf("%w: %s runs 0.12.0 or older, which cannot work with this release: "+
		"stop all such nodes, replace their program, and start them again", ErrOldRelease, m.Node)
}
