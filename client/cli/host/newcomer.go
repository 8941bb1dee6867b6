package host

import (
	"errors"
	"time"

	"dht/events"
)

// newcomerTimeout is how long a change of the map waits for the info of a node that it adds, on a fast link.
const newcomerTimeout = 500 * time.Millisecond

// checkNewcomer returns [events.ErrOldRelease] if a node that is about to join is too old. As a member, it would stop
// all others. A node that does not answer passes, because a map may add a node that is down.
func (n *Node) checkNewcomer(name string) error {
	subject := events.NewSubjects(n.config.Prefix).Node(name, events.OpInfo)
	reply, err := n.conn.Request(subject, nil, n.timeout(name, newcomerTimeout))
	if err != nil {
		return nil
	}

	if _, err := events.DecodeInfo(reply.Data); errors.Is(err, events.ErrOldRelease) {
		return err
	}
	return nil
}
