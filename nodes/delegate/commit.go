package delegate

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"runtime"
	"sync"

	"dht/events"
	"dht/nodes/access"
	"dht/nodes/txn"
)

// Commit is a client's message of [events.OpCommit]. As JSON, it is the message of [tcp.OpExecute]. A node that does
// not know that form takes it for a transaction without commands, and hands it back.
type Commit struct {
	Terms
	Message []byte `json:"commit,omitempty"` // as the client has sent it; the receiving node has authorized it
}

// commitReply is the reply to a [Commit].
type commitReply struct {
	Answer    []byte   `json:"answer"` // one [events.Answer]
	Contended [][]byte `json:"contended,omitempty"`
}

// replyPrefix precedes a commitReply, because a reply that begins with a brace hands the transaction back.
const replyPrefix = "+"

// Each commit in flight holds its message and a goroutine, which counts as commitOverhead bytes.
const (
	maxCommitBytes = 128 << 20
	commitOverhead = 32 << 10
)

// StartCarried is like [Delegator.Start] for an [events.UpdateCommit] that has passed [access.User.Check].
func (d *Delegator) StartCarried(r *events.Request, user *access.User, running *sync.WaitGroup,
	reply func(events.Answer)) {
	c := Commit{Tenant: user.Tenant(), Author: r.Author, Cutoff: r.Cutoff, Route: r.Route, Message: r.Value}
	entries, err := events.DecodeRequestsOf(events.OpCommit, r.Value)
	if err := cmp.Or(r.CheckValue(), err); err != nil {
		reply(d.Refuse(c.Terms, r.Key, err))
		return
	}
	d.Start(c, entries, running, reply)
}

// Refuse counts a commit that is not executed, and returns its answer. firstKey is nil if it is unknown.
func (d *Delegator) Refuse(terms Terms, firstKey []byte, err error) events.Answer {
	d.Transactions.ReportFailure(&txn.Txn{Keys: [][]byte{firstKey}, Route: terms.Route}, err)
	return d.Coordinator.Node.Refuse(err)
}

// Start executes a commit that has just arrived from a client, on a goroutine of running. It calls reply once with the
// answer, possibly before it returns.
func (d *Delegator) Start(c Commit, entries []events.Request, running *sync.WaitGroup, reply func(events.Answer)) {
	node := d.Coordinator.Node
	c.Cutoff = cmp.Or(c.Cutoff, node.Cutoffs.UntilPause())

	size := int64(len(c.Message) + commitOverhead)
	if d.commitBytes.Add(size) > maxCommitBytes {
		d.commitBytes.Add(-size)
		err := fmt.Errorf("%w: %s has too many commits in flight: try again", events.ErrBusy, node.Name)
		reply(d.Refuse(c.Terms, entries[0].Key, err))
		return
	}

	running.Go(func() {
		defer d.commitBytes.Add(-size)
		growStack()

		d.Commit(c, entries, func(answer events.Answer, err error) {
			if err != nil {
				answer = node.Refuse(err)
			}
			answer.Node = node.Name
			reply(answer)
		})
	})
}

// growStack grows the caller's stack to what a commit needs. That is cheap while the stack is shallow. The runtime
// would otherwise copy a deep one several times.
//
//go:noinline
func growStack() {
	var frame [commitOverhead / 2]byte
	runtime.KeepAlive(&frame)
}

// Commit executes c, whose message has the given entries, and passes the outcome to reply. It returns when the keys
// that it has locked on this node are released.
//
// A commit begins on this node, which saves a round trip. If one of its keys is contended, or turns out to be, it goes
// to that key's coordinator. It runs here after all if this node is the coordinator, or if that hands it back.
func (d *Delegator) Commit(c Commit, entries []events.Request, reply func(events.Answer, error)) {
	t, err := d.Transactions.NewCommit(entries)
	if err != nil {
		reply(d.Refuse(c.Terms, entries[0].Key, err), nil)
		return
	}

	if d.Pool != nil && len(d.Contended(t.Keys)) == 0 {
		t.Tentative = true
		defer t.Wait()
		if answer, err := d.run(c.Terms, t); !errors.Is(err, txn.ErrContended) {
			reply(answer, err)
			return
		}
		t = t.Clone()
	}

	if answer, done, err := d.sendCommit(c, t); done {
		reply(answer, err)
		return
	}

	defer t.Wait()
	reply(d.run(c.Terms, t))
}

// run executes t on this node.
func (d *Delegator) run(terms Terms, t *txn.Commit) (events.Answer, error) {
	batch := d.Coordinator.NewBatch(func() {}, func() {})
	batch.Author = terms.Author
	batch.Cutoff = terms.Cutoff
	batch.Until = terms.Until
	t.Tenant = terms.Tenant
	t.Route = terms.Route
	if err := d.Transactions.Run(batch, events.LevelQuorum, &t.Txn); err != nil {
		return events.Answer{}, d.Transactions.Explain(t, err)
	}
	d.Transactions.NoteLogs(t)
	return t.Answer(), nil
}

// sendCommit sends c to the coordinator of its contended keys. It reports false if there is no such other node, or if
// that has not executed it. Nothing has happened then.
func (d *Delegator) sendCommit(c Commit, t *txn.Commit) (answer events.Answer, done bool, err error) {
	if d.Pool == nil {
		return answer, false, nil
	}
	target := d.Coordinator.Executor(d.Contended(t.Keys))
	if target == "" {
		return answer, false, nil
	}

	reply, err := d.Send(target, Transaction{
		Terms:        c.Terms,
		FirstKey:     t.Keys[0],
		Size:         len(c.Message),
		IsReadOnly:   len(t.Writes()) == 0,
		IsRecallable: true,
		Witnesses:    d.witnesses(t),
		Encode:       func(terms Terms) ([]byte, error) { return json.Marshal(Commit{terms, c.Message}) },
		IsUnknown: func(reply []byte) bool {
			answer, _, _ := decodeCommitReply(reply)
			return answer.Code == events.ErrUnknown
		},
	})
	if err != nil {
		return answer, errors.Is(err, events.ErrUnknown), err
	}

	answer, contended, err := decodeCommitReply(reply)
	if err != nil {
		return answer, true, fmt.Errorf("%w: the reply of %s is invalid: %w", events.ErrUnknown, target, err)
	}
	d.NoteContended(contended)
	return answer, true, nil
}

// witnesses returns the keys by which a recall can tell that t has had no effect. A contended key is of little use,
// because other clients change it. So one other key is preferred, if t cannot commit without writing that.
func (d *Delegator) witnesses(t *txn.Commit) [][]byte {
	for _, key := range t.Sets() {
		if !d.Coordinator.Proposer.Contended.Has(key) {
			return [][]byte{key}
		}
	}
	return t.Writes()
}

func decodeCommitReply(message []byte) (answer events.Answer, contended [][]byte, err error) {
	var reply commitReply
	if err := json.Unmarshal(bytes.TrimPrefix(message, []byte(replyPrefix)), &reply); err != nil {
		return answer, nil, err
	}
	_, err = events.NextAnswer(reply.Answer, &answer)
	return answer, reply.Contended, err
}

// ServeCommit executes a commit for another node, and returns the reply. An error hands the commit back.
func (d *Delegator) ServeCommit(c Commit) ([]byte, error) {
	entries, err := events.DecodeRequestsOf(events.OpCommit, c.Message)
	if err != nil {
		return nil, err
	}
	t, err := d.Transactions.NewCommit(entries)
	if err != nil {
		return nil, err
	}

	t.IsRepeated = MaySucceedElsewhere
	answer, err := d.run(c.Terms, t)
	switch {
	case MaySucceedElsewhere(err):
		return nil, err
	case err != nil:
		answer = d.Coordinator.Node.Refuse(err)
	}

	reply := commitReply{Answer: events.AppendAnswers(nil, answer), Contended: d.Contended(t.Keys)}
	text, _ := json.Marshal(reply) // cannot fail
	return append([]byte(replyPrefix), text...), nil
}
