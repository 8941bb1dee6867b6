package nodes

import (
	"fmt"
	"time"

	"dht/events"
)

// Where keys have several copies a node whose folder is new takes part in nothing until it
// has taken over what the others hold for it, for it may have lost its disk, and with it
// what it has promised and stored.

// Refilling reports whether the node waits for what the others hold.
func (n *Node) Refilling() bool { return n.refilling.Load() }

// FinishRefill lets the node take part. It may have given its word up to a version in an earlier
// life, unless that is zero: nothing as old is promised or stored any more.
func (n *Node) FinishRefill(promised events.Version) error {
	if !promised.IsZero() {
		covered := make(chan error, 1)
		n.promises.reserveUpTo(promised, func(err error) { covered <- err })
		if err := <-covered; err != nil {
			return fmt.Errorf("remember what %s may have promised: %w", n.Name, err)
		}
		n.promises.raise(promised)
		_ = n.Clock.Admit(time.Time{}, promised)
	}
	if n.members.View().Replicated() && !n.missing.Load() {
		if err := n.acceptStore(); err != nil {
			return err
		}
	}
	if err := n.Store.MarkFilled(); err != nil {
		return fmt.Errorf("remember that %s has its records: %w", n.Name, err)
	}
	now := n.Clock.Next()
	n.refilled.Store(&now)
	n.refilling.Store(false)
	return nil
}

// refillError is why a node whose folder is new answers nothing yet.
func (n *snapshot) refillError() error {
	if !n.replicated() || !n.Refilling() {
		return nil
	}
	return fmt.Errorf("%w: the data folder of %s is new: it takes over what the other nodes hold, "+
		"and needs them all for that", events.ErrBusy, n.Name)
}
