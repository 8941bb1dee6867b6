package quorum

import (
	"errors"
	"fmt"
	"slices"

	"dht/events"
)

// agreed is what enough owners say alike, as the one says who gives the value; nil as
// long as there is no such thing. Enough of the nodes that may hold a newer record, from an
// earlier map, must have said that they do not.
func (t *Tally) agreed() (found *events.Answer) {
	for _, owner := range t.q.Owners {
		a := t.answer(owner)
		if !recorded(a) || t.alike(a) < t.q.Need {
			continue
		}
		if found == nil || len(a.Value) > len(found.Value) { // it may have been asked for the head alone
			found = a
		}
	}
	saysNewest := func(owner string) bool {
		a := t.answer(owner)
		return recorded(a) && a.Under() == found.Under() && t.isNewest(a)
	}
	if found == nil || !slices.ContainsFunc(t.q.Owners, saysNewest) {
		return nil
	}
	return found
}

// isNewest reports whether enough of those whom an owner names hold nothing newer than it does.
func (t *Tally) isNewest(a *events.Answer) bool {
	left := a.Enough
	if left <= 0 {
		left = len(a.AlsoAsk)
	}
	for _, node := range a.AlsoAsk {
		if t.knowsNothingNewer(node, a) {
			left--
		}
	}
	return left <= 0
}

// knowsNothingNewer reports whether a node has said that it holds no newer record than a.
func (t *Tally) knowsNothingNewer(node string, a *events.Answer) bool {
	b := t.answer(node)
	return (recorded(b) || b.Status == events.StatusNotStored) && b.Under().Compare(a.Under()) <= 0
}

// alike counts the owners that hold the same record as a says.
func (t *Tally) alike(a *events.Answer) (n int) {
	for _, owner := range t.q.Owners {
		if b := t.answer(owner); recorded(b) && b.Under() == a.Under() &&
			(b.Status == events.StatusFound) == (a.Status == events.StatusFound) {
			n++
		}
	}
	return n
}

// recorded reports whether an answer says what an owner holds. Of a value whose time has come nobody hears before its
// coordinator has written that it has ended.
func recorded(a *events.Answer) bool {
	return a.Status == events.StatusFound || a.Status == events.StatusDeleted && !a.HasEnded() ||
		a.Status == events.StatusAbsent
}

// mayAgree reports whether answers that are still to come can make enough owners agree.
func (t *Tally) mayAgree() bool {
	open, most := 0, 0
	for _, owner := range t.q.Owners {
		switch a := t.answer(owner); {
		case a.Status == events.StatusSilent:
			open++
		case recorded(a):
			most = max(most, t.alike(a))
		}
	}
	waits := open > 0 || t.q.Broadcast && !t.haveAnswered(t.toAsk())
	return waits && most+open >= t.q.Need
}

// Coordinated reports whether a coordinator can find out what the owners do not agree on:
// then those who are silent need not be waited for to the end.
func (t *Tally) Coordinated() bool { return t.q.Need > 0 && len(t.q.Coordinators) > 0 }

// judgeAgreed is the outcome of a get at several copies, without a coordinator.
func (t *Tally) judgeAgreed() (o Outcome) {
	a := t.agreed()
	if a == nil {
		return Outcome{Err: fmt.Errorf("%w: too few of %s agree on the current value",
			events.ErrOwnerOffline, list(t.q.Owners))}
	}
	if o = (Outcome{Status: a.Status, Winner: *a}); a.Status != events.StatusFound {
		o.Err = events.ErrNotFound
	}
	return o
}

// coordinate lets the next coordinator find out what stands, where the owners do not
// agree; it reports whether there is one. A get can be asked for as often as one likes.
func (o *Operation) coordinate() bool {
	if len(o.q.Coordinators) == 0 || !errors.Is(o.tally.Outcome().Err, events.ErrOwnerOffline) {
		return false
	}
	to := o.q.Coordinators[0]
	o.q.Coordinators, o.q.Owners, o.q.Need = o.q.Coordinators[1:], []string{to}, 0
	r := o.request
	r.To = to
	return o.begin(stepCoordinate, Ask{events.OpGet, &r, o.q.Owners})
}
