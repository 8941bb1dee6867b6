// Package quorum derives the outcome of a request from the answers of the nodes. The Go client and the coordinator
// share it.
//
// It is a state machine without clock or network: the caller feeds it each answer, and reads the outcome when it is
// decided or the caller stops waiting. A [Tally] counts the answers to one request. An [Operation] reports which
// further requests are needed, and finally the outcome.
//
// The rules for the one owner of a key at copies = 1, and for all its owners at copies = "every-match":
//
//   - A missing answer never counts as not-stored or absent.
//   - A put or delete succeeds when every owner confirms it. If an owner does not answer, the outcome is unknown: the
//     write may have been applied. The same holds if one owner refuses and another may have applied it.
//   - A get needs the owners, and every node that they name as possibly holding something newer from an earlier map.
//     The newest version wins, whether it is a value or a tombstone.
//   - At "every-match", one owner's value is enough if another owner does not answer.
//   - Any other answer from an owner is an error with that answer's code.
//   - At several copies, a get needs enough owners with identical records. A write goes through its coordinator, see
//     [Write], whose answer is the outcome.
//   - An answer under a different map is not an owner's answer: it counts as stale-map. An answer under a newer map,
//     from any node, makes a get stale-map, because the previous owners cannot tell that a key is absent. A write that
//     they have applied still counts: the new owners write nothing until the previous ones have adopted the map.
package quorum

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"dht/events"
)

// Question is what was asked, and of whom.
type Question struct {
	Op     events.Op
	Nodes  []string     // every node of the map
	Owners []string     // of the key, the first owner first
	Map    events.MapID // by which they are; zero: whatever map an answer comes under counts
	All    bool         // decided only when every node has answered

	// At several copies a get is answered by so many owners that hold the same; 0: every
	// owner's answer counts. Where they do not agree, the first of Coordinators that
	// answers finds out. A write has its coordinator as its only owner.
	Need         int
	Coordinators []string

	Broadcast bool // every node hears what is asked, not only those whose answers are wanted

	// Late reports [IsLate] for the time since the first request was sent. It may be nil if the caller gives up sooner.
	Late func() bool
}

// Outcome is what the answers amount to.
type Outcome struct {
	Status  events.Status   // stored, found, deleted, absent; error when Err is set
	Winner  events.Answer   // the answer that the status rests on
	Answers []events.Answer // one for each node, in the order of Nodes; silent ones say so
	Err     error           // wraps an events.Code; an absent key is [events.ErrNotFound]
}

// AwaitsIntent reports whether the request had no effect, and can be repeated once a leftover intent is resolved.
func (o *Outcome) AwaitsIntent() bool {
	return o.Winner.HasLeftoverIntent() && events.CodeOf(o.Err) == events.ErrBusy
}

// Tally collects answers to one question. It is not safe for concurrent use.
type Tally struct {
	q       Question
	answers []events.Answer
	former  []events.Answer // of nodes that have left the map: an owner may name them
	missing int
	named   []string // nodes that may know something newer, as an owner has said before
	reason  error    // why the only owner gave no answer, if that is known
}

// New returns a tally without answers.
func New(q Question) *Tally {
	t := &Tally{q: q, answers: make([]events.Answer, len(q.Nodes)), missing: len(q.Nodes)}
	for i, name := range q.Nodes {
		t.answers[i] = events.Answer{Node: name, Status: events.StatusSilent}
	}
	return t
}

// maxFormer bounds the answers of nodes that have left the map, or that somebody makes up.
const maxFormer = 16

// Add takes one answer. A node's second answer (to a request sent again) is ignored. That of
// a node which is not in the map counts only when an owner names it as one to ask.
func (t *Tally) Add(a events.Answer) {
	i := slices.Index(t.q.Nodes, a.Node)
	if i < 0 && len(t.former) < maxFormer && !t.underAnother(&a) && t.answer(a.Node).Status == events.StatusSilent {
		t.former = append(t.former, a)
	}
	if i < 0 || t.answers[i].Status != events.StatusSilent {
		return
	}
	if t.underAnother(&a) && a.Status != events.StatusStaleMap {
		a = events.Answer{Node: a.Node, Status: events.StatusStaleMap, Map: a.Map,
			Error: fmt.Sprintf("it uses map %s, not %s", a.Map, t.q.Map)}
	}
	t.answers[i] = a
	t.missing--
}

// NoAnswer says why a node gave none, as an error of its condition: that is the outcome
// rather than that it was silent, where it is the only owner.
func (t *Tally) NoAnswer(node string, why error) {
	if len(t.q.Owners) == 1 && t.q.Owners[0] == node {
		t.reason = why
	}
}

// underAnother reports whether an answer came under another map than the question.
func (t *Tally) underAnother(a *events.Answer) bool {
	return a.Map != t.q.Map && a.Map != events.MapID{} && t.q.Map != events.MapID{}
}

// Silent returns the nodes that have not answered.
func (t *Tally) Silent() (names []string) {
	for i := range t.answers {
		if a := &t.answers[i]; a.Status == events.StatusSilent {
			names = append(names, a.Node)
		}
	}
	return names
}

// answer is what node said, for reading: an answer is too large to be copied often.
func (t *Tally) answer(node string) *events.Answer {
	if i := slices.Index(t.q.Nodes, node); i >= 0 {
		return &t.answers[i]
	}
	for i := range t.former {
		if t.former[i].Node == node {
			return &t.former[i]
		}
	}
	return &events.Answer{Node: node, Status: events.StatusSilent}
}

// SilentOf returns those of some nodes that have not answered, once each. They need not be in the map.
func (t *Tally) SilentOf(names []string) (still []string) {
	for _, name := range names {
		if t.answer(name).Status == events.StatusSilent && !slices.Contains(still, name) {
			still = append(still, name)
		}
	}
	return still
}

// haveAnswered reports whether none of some nodes is silent.
func (t *Tally) haveAnswered(names []string) bool {
	return !slices.ContainsFunc(names, func(name string) bool { return t.answer(name).Status == events.StatusSilent })
}

// Certain reports whether no answer that may still come can change the outcome.
func (t *Tally) Certain() bool {
	if t.q.Need > 0 {
		return t.agreed() != nil || t.newerMap() != nil || !t.mayAgree()
	}
	return t.haveAnswered(t.q.Owners) && t.haveAnswered(t.toAsk())
}

// toAsk lists the nodes whose answer to a get counts beside the owners'.
func (t *Tally) toAsk() (names []string) {
	if t.q.Op != events.OpGet {
		return nil
	}
	return append(t.namedByOwners(), t.named...)
}

// namedByOwners are the nodes that owners have named as ones to ask.
func (t *Tally) namedByOwners() (names []string) {
	for _, owner := range t.q.Owners {
		names = append(names, t.answer(owner).AlsoAsk...)
	}
	return names
}

// Outcome is what the answers so far amount to, silence included.
func (t *Tally) Outcome() Outcome {
	o := t.judge()
	o.Answers = t.answers
	if o.Err != nil {
		o.Status = events.StatusError
	}
	return o
}

func (t *Tally) judge() Outcome {
	if t.q.Op.Writes() {
		return t.judgeWrite()
	}
	if a := t.newerMap(); a != nil {
		return refused(a)
	}
	if t.mayHaveMissed() {
		return Outcome{Err: errLate}
	}
	if t.q.Need > 0 {
		return t.judgeAgreed()
	}
	return t.judgeGet()
}

func refused(a *events.Answer) Outcome { return Outcome{Winner: *a, Err: Refusal(*a)} }

// newerMap is an answer under a newer map than the question's, if there is one: by
// that map others may own the key.
func (t *Tally) newerMap() *events.Answer {
	for i := range t.answers {
		if a := &t.answers[i]; t.underAnother(a) && a.Map.Epoch > t.q.Map.Epoch {
			return a
		}
	}
	return nil
}

// judgeWrite wants every owner to have done it. An owner's refusal is told
// rather than another's silence: it says what to do. That nothing was done it says only where
// no other owner may have done it.
func (t *Tally) judgeWrite() (o Outcome) {
	var refusal *events.Answer
	for _, owner := range t.q.Owners {
		a := t.answer(owner)
		switch a.Status {
		case events.StatusStored, events.StatusDeleted, events.StatusAbsent, events.StatusUnchanged:
			if t.q.Op == events.OpDelete && t.isOwnTombstone(a.Before) {
				a.Before = events.Version{}
			}
			if o.Status == "" || storedNewer(a, &o.Winner) || deletedNewer(a, &o.Winner) {
				o.Status, o.Winner = a.Status, *a
			}
		case events.StatusSilent:
		default:
			refusal = cmp.Or(refusal, a)
		}
	}
	if refusal != nil {
		return t.refusedBy(refusal, &o)
	}
	if silent := t.SilentOf(t.q.Owners); len(silent) > 0 && t.reason != nil {
		o.Err = t.reason
	} else if len(silent) > 0 {
		o.Err = fmt.Errorf("%w: %s did not answer in time; the %s may have been applied: repeat it",
			events.ErrUnknown, list(silent), t.q.Op)
	}
	return o
}

// isOwnTombstone reports whether this delete has written version v. Repair may copy it to another owner before the
// delete arrives there, and that owner's answer then proves nothing about the value.
func (t *Tally) isOwnTombstone(v events.Version) bool {
	return !v.IsZero() && slices.ContainsFunc(t.q.Owners, func(owner string) bool { return t.answer(owner).Version == v })
}

// storedNewer reports whether an owner has stamped later than another one: a get returns what it has.
func storedNewer(a, other *events.Answer) bool {
	return a.Status == events.StatusStored && a.Version.Compare(other.Version) > 0
}

// deletedNewer reports whether what an owner had until a delete is newer than what another one had: an
// earlier delete may have reached only one of them.
func deletedNewer(a, other *events.Answer) bool {
	isOpen := func(a *events.Answer) bool { return a.Status == events.StatusDeleted && a.Before.IsZero() }
	order := a.Before.Compare(other.Before)
	if order == 0 || isOpen(a) || isOpen(other) { // who is asked again, or had damage, does not say what stood
		return a.Status == events.StatusDeleted
	}
	return order > 0
}

// refusedBy is what a write amounts to that one owner has refused; done is what others have made of it.
func (t *Tally) refusedBy(a *events.Answer, done *Outcome) Outcome {
	o := refused(a)
	switch silent := t.SilentOf(t.q.Owners); {
	case done.Status != "" && done.Status != events.StatusUnchanged: // the tombstone of what is absent hides something
		o.Err = fmt.Errorf("%w: %s applied the write, but not every other owner did: %w",
			events.ErrUnknown, done.Winner.Node, o.Err)
	case len(silent) > 0 && t.q.Op != events.OpUpdate: // which is for one owner only, and so refused by all
		o.Err = fmt.Errorf("%w: %s did not answer, and may have applied the write: %w",
			events.ErrUnknown, list(silent), o.Err)
	}
	return o
}

func (t *Tally) judgeGet() (o Outcome) {
	asked := t.toAsk()
	var locked *events.Answer // the newest intent
	for i := range len(t.q.Owners) + len(asked) {
		a := t.answer(at(i, t.q.Owners, asked))
		switch a.Status {
		case events.StatusFound, events.StatusDeleted:
			order := a.Under().Compare(o.Winner.Under())
			// Of what has ended for one of them somebody may have heard so.
			if o.Status == "" || order > 0 || order == 0 && a.Status == events.StatusDeleted {
				o.Status, o.Winner = a.Status, *a
			}
		case events.StatusAbsent, events.StatusNotStored, events.StatusSilent:
		default:
			if !a.HasLeftoverIntent() {
				return refused(a)
			}
			if locked == nil || a.Under().Compare(locked.Under()) > 0 {
				locked = a
			}
		}
	}
	// An earlier owner keeps its intent after the owner has resolved it.
	if locked != nil && locked.Under().Compare(o.Winner.Under()) >= 0 {
		return refused(locked)
	}
	if err := t.uncertain(o, asked); err != nil {
		return Outcome{Winner: o.Winner, Err: err}
	}
	if o.Status != events.StatusFound {
		o.Err = events.ErrNotFound
	}
	return o
}

// at is element i of a and b together.
func at(i int, a, b []string) string {
	if i < len(a) {
		return a[i]
	}
	return b[i-len(a)]
}

// uncertain says which silence keeps a get from being answered.
func (t *Tally) uncertain(o Outcome, asked []string) error {
	for _, owner := range t.q.Owners {
		if a := t.answer(owner); a.Status == events.StatusNotStored {
			return Refusal(*a)
		}
	}
	if silent := t.SilentOf(t.q.Owners); len(silent) > 0 && t.reason != nil {
		return t.reason
	} else if len(silent) > 0 && (o.Status != events.StatusFound || o.Winner.Owner == 0) {
		return fmt.Errorf("%w: %s did not answer", events.ErrOwnerOffline, list(silent))
	}
	if silent := t.SilentOf(asked); len(silent) > 0 {
		return fmt.Errorf("%w: %s did not answer, and may hold the key from before the rules changed",
			events.ErrOwnerOffline, list(silent))
	}
	return nil
}

// Refusal makes a node's answer that is neither yes nor no an error of its
// condition.
func Refusal(a events.Answer) error {
	if a.Status == events.StatusNotStored {
		return fmt.Errorf("%w: %s reports that it is not an owner: %s", events.ErrRefused, a.Node, a.Reason)
	}
	code := cmp.Or(a.Status.Code(), a.Code, events.ErrInternal)
	if a.Error != "" {
		return fmt.Errorf("%w: %s reports: %s", code.Because(a.Reason), a.Node,
			strings.TrimPrefix(a.Error, code.Error()+": "))
	}
	return fmt.Errorf("%w: reported by %s", code.Because(a.Reason), a.Node)
}

func list(names []string) string { return strings.Join(names, " and ") }
