package events

import (
	"fmt"
)

// Every info states the protocol number of its sender. To retire a protocol, one release raises protocol, and a later
// one raises minProtocol to match, so that a cluster can be upgraded one node at a time through the first.
const (
	protocol    = 2 // of this release
	minProtocol = 1 // of the oldest release that is not refused
)

// infoMessage is an [Info] as it is sent.
type infoMessage struct {
	Info
	Protocol int `json:"protocol"`

	// LockExpiries stands for protocol 1, whose nodes send no number. They refuse a node without this field, so it is
	// sent for as long as minProtocol is 1.
	LockExpiries bool `json:"lock_expiries"`
}

func newInfoMessage(i Info) infoMessage {
	return infoMessage{Info: i, Protocol: protocol, LockExpiries: true}
}

// senderProtocol returns the protocol number of the sender of m. It is 0 if m states none.
func (m *infoMessage) senderProtocol() int {
	if m.Protocol == 0 && m.LockExpiries {
		return 1
	}
	return m.Protocol
}

// ErrOldRelease reports a node that is too old to share a cluster with this release. Beside it, transactions could be
// lost. It matches [ErrConfig].
var ErrOldRelease = fmt.Errorf("%w", ErrConfig)

// checkRelease returns [ErrOldRelease] if the sender of m is too old. A newer sender passes, because only it can know
// whether it works with this release.
func (m *infoMessage) checkRelease() error {
	isShort := m.Started.IsZero() // such an info only names a node and its map
	if m.senderProtocol() >= minProtocol || isShort {
		return nil
	}
	return fmt.Errorf("%w: %s runs a release that is too old to work with this one: "+
		"stop all such nodes, replace their program, and start them again", ErrOldRelease, m.Node)
}
