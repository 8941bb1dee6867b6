package host

import (
	"strings"

	"dht/broker"
	"dht/events"
	"dht/nodes/access"
	"dht/nodes/refusal"
)

// noteDenial counts what the embedded NATS server has refused. The client gets only an asynchronous error, which most
// programs never read.
func (n *Node) noteDenial(d broker.Denial) {
	if isProbe(d, events.NewSubjects(n.config.Prefix)) {
		return
	}

	if d.Nkey != "" {
		if user, err := n.users.ByNkey(d.Nkey); err == nil {
			d.User = user.Name
		}
	}

	subject := refusal.Shorten([]byte(events.Undiverted(d.Subject)))
	r := refusal.Refusal{Reason: refusal.Subject, Command: "PUB", Key: subject}
	if d.Subscribe {
		r.Command = "SUB"
	}
	if d.Subscribe && access.InboxOwner(d.Subject) != "" {
		r.Reason = refusal.Inbox
	}
	n.refusals.Add(d.User, d.Address, r)
}

// isProbe reports whether d comes from dht's own client. That tries subjects to find out what its user may do, and
// returns an error if it cannot do without one.
func isProbe(d broker.Denial, subjects events.Subjects) bool {
	// A program may give the library a connection with a name of its own.
	_, op, _ := subjects.Op(d.Subject)
	isOwnClient := strings.HasSuffix(d.Client, ":dht client") || op == events.OpInfo || op == events.OpApply
	return isOwnClient && subjects.Own(d.Subject)
}
