package paxos

import (
	"errors"
	"slices"

	"dht/events"
	"dht/nodes/peers"
	"dht/nodes/replica"
)

// This file decides an [offer] that has been sent: an accept that did not wait for the other owners' promises, and that
// is conditional on their having no newer record. One other owner confirms it, by storing it or by promising its
// ballot, and an ordinary accept phase follows. If no owner confirms it, the proposal begins a new round.
//
// A guest is an owner that makes an offer in place of the key's coordinator.

// handleOfferAnswer processes an answer while the offer is unconfirmed. msg is the offer, or the prepare before it.
func (p *proposal) handleOfferAnswer(msg *phaseMessage, answer *events.Answer) {
	if answersPrepare := msg != p.message; answersPrepare {
		// Confirming sends the record to the local node. If localLast is set, the local node may store the record only
		// after another owner has stored it, so a promise is not enough; see [proposal.isQuorumFar].
		if !p.message.localLast && p.confirmsOffer(answer) {
			p.confirmOffer()
		}
		return
	}

	// If a guest's offer is superseded, other writes compete for the key. Mark the key as contended, so that this node
	// forwards its next writes of the key to the coordinator; see [Contention].
	if msg.request.Guest && answer.Status == events.StatusSuperseded && !p.current.replacesIntent {
		p.proposer.Contended.Add(p.register.key)
	}

	switch {
	case answer.Status == events.StatusStored:
		p.confirmOffer()
	case slices.ContainsFunc(p.votes.Missing(), p.isOfferedTo):
		// Begin the new round only after a short wait for the other recipient. It may still store the offer, or prove
		// by its refusal that the offer has had no effect.
		p.after(p.hedgeDelay(p.offer.to), (*proposal).prepare)
	default:
		// Every recipient has answered, and none has stored the offer.
		p.withdrawIfRejected()
		p.prepare()
	}
}

// confirmsOffer reports whether an answer to the prepare confirms the offer.
func (p *proposal) confirmsOffer(answer *events.Answer) bool {
	q := &p.message.request
	record := answer.Record()
	promised := isPromise(answer)
	return promised && answer.Node != p.node.Name && replica.OfferCovers(q, &record) && p.node.Cutoffs.Allows(q.Cutoff)
}

// isPromise reports whether an owner has promised the ballot in its answer to a prepare.
func isPromise(a *events.Answer) bool {
	return a.Status == events.StatusFound || a.Status == events.StatusDeleted || a.Status == events.StatusAbsent
}

// confirmOffer continues with an ordinary accept phase, in which the answers to the offer count.
func (p *proposal) confirmOffer() {
	// Without its condition, the offer is a plain accept.
	plain := *p.message
	plain.request.If = ""
	plain.request.Before = events.Version{}
	plain.request.Cutoff = 0
	plain.request.Guest = false
	plain.localLast = false

	p.message = &plain
	p.offer.state = noOffer
	p.transmit(slices.DeleteFunc(p.votes.Missing(), p.wasSent))
	if p.votes.Refused() { // cancel the new round that handleOfferAnswer has scheduled
		p.after(minResendDelay, (*proposal).resend)
	}
}

// needsPlainAccept reports whether an owner has refused an offer that is confirmed by now, although that owner knows no
// higher ballot. That happens after the owner has restarted: an offer must quote the ticket of its recipient, and a
// restart changes the ticket; see [events.Request.Ticket].
func (p *proposal) needsPlainAccept(msg *phaseMessage, answer *events.Answer) bool {
	refusedWithoutRival := answer.Status == events.StatusSuperseded && answer.Version.Compare(msg.ballot) <= 0
	isConfirmed := p.offer.state != offerUnconfirmed && p.message.ballot == msg.ballot
	return msg.isOffer() && refusedWithoutRival && isConfirmed
}

// offerOmitsOwner reports whether the offer is unconfirmed, and another owner is up that was not sent it. If the answer
// is slow, an ordinary round may then be faster.
func (p *proposal) offerOmitsOwner() bool {
	return p.offer.state == offerUnconfirmed && slices.ContainsFunc(p.owners, func(name string) bool {
		return name != p.node.Name && !p.isOfferedTo(name) && p.node.Members().Up(name, p.node.Clock.Now())
	})
}

// neverReachedStore reports whether an offer has certainly not reached the owner's store. A prepare would have failed
// in the same way, without making the outcome unknown.
func neverReachedStore(answer *events.Answer, err error) bool {
	if none, ok := errors.AsType[*peers.NoAnswer](err); ok {
		return !none.Sent
	}
	return answer.Code == events.ErrStaleMap || answer.Code == events.ErrBusy || answer.Code == events.ErrBadRequest
}
