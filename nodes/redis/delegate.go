package redis

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"strings"

	"dht/events"
	"dht/nodes/coordinator"
	"dht/nodes/redis/command"
	"dht/nodes/tcp/mux"
	"dht/nodes/tcp/resp"
)

// delegation is a transaction that one node executes for a client of another: the message of [tcp.OpExecute].
//
// A transaction commits only if its keys have not changed since it read them. Over a slow link it would lose to every
// nearer writer, and its intents would block them for several round trips. The node that coordinates the keys runs it
// instead, which costs the client one round trip.
type delegation struct {
	Tenant   string         `json:"tenant,omitempty"` // see [txn.Txn]
	Level    events.Level   `json:"level,omitempty"`
	Proto    int            `json:"proto,omitempty"`
	Exec     bool           `json:"exec,omitempty"`   // the commands were queued by MULTI; otherwise there is one
	Cutoff   events.Instant `json:"cutoff,omitempty"` // see [events.Request.Cutoff]
	Commands [][][]byte     `json:"commands"`

	// publishes is set when a script calls PUBLISH, which fails the transaction. Messages are counted and ordered by the
	// client's own node, so that has to execute it.
	publishes bool
}

// delegateOr has a far coordinator execute d, or else calls local. An error of local must mean that nothing was done,
// unless it wraps [events.ErrUnknown].
func (s *session) delegateOr(d delegation, local func() error) error {
	if done, err := s.delegate(d); done {
		return err
	}
	err := local()
	if errors.Is(err, coordinator.ErrConflict) { // the attempts may have shown that the link is slow
		if done, err := s.delegate(d); done {
			return err
		}
	}
	return err
}

// delegate sends d to the coordinator of its keys, and writes the reply. It reports false, and has had no effect, if
// that node is near or has not executed d.
func (s *session) delegate(d delegation) (done bool, err error) {
	server := s.server
	if s.delegation != nil || s.tracker != nil || server.node.Members().AllNear(server.node.Clock.Now()) {
		return false, nil
	}
	calls, err := server.delegableCalls(d.Commands)
	if err != nil {
		return false, nil
	}
	var keys [][]byte
	var writes, hasScript bool
	for i := range calls {
		c := &calls[i]
		keys, writes, hasScript = append(keys, c.keys()...), writes || c.cmd.write, hasScript || c.isScript()
	}
	if hasScript && !server.txns.CanCommit(keys) {
		return false, nil // one part might commit before a script of another turns out to publish
	}
	target := server.coordinator.FarCoordinator(keys)
	if target == "" {
		return false, nil
	}
	reply, err := s.sendDelegation(target, d.Exec, calls)
	var lost *mux.Error
	switch {
	case errors.As(err, &lost) && lost.Sent && writes:
		return true, fmt.Errorf("%w: %s does not answer, the transaction may have been applied: %w",
			events.ErrUnknown, target, err)
	case err != nil, bytes.HasPrefix(reply, []byte("-"+events.ErrLate.RESPWord()+" ")):
		return false, nil
	case bytes.HasPrefix(reply, []byte("-")):
		return true, command.Error(bytes.TrimSuffix(reply[1:], []byte("\r\n")))
	}
	s.out.Buf = append(s.out.Buf, reply...)
	return true, nil
}

// sendDelegation has target execute calls. It reports a timeout only when that can no longer happen.
func (s *session) sendDelegation(target string, exec bool, calls []call) (reply []byte, err error) {
	c, clock, peer := s.server.coordinator, s.server.node.Cutoffs, s.server.node.Members().Link(target)
	size := 0
	for i := range calls {
		size += int(queuedSize(calls[i].Args))
	}
	limit := clock.Limit(s.batch.Cutoff, peer.Validity(c.DefaultTimeout(), size, 0))
	reply, err = s.server.pool.Execute(target, s.encodeDelegation(exec, calls, peer.Clock.Translate(limit)))
	if left := clock.Until(limit); left > 0 && errors.Is(err, mux.ErrOverdue) {
		c.Await(nil, left)
	}
	return reply, err
}

// delegableCalls looks up commands. It fails unless all of them have the same effect on any node.
func (s *Server) delegableCalls(commands [][][]byte) (calls []call, err error) {
	size := int64(0)
	for _, args := range commands {
		if len(args) == 0 {
			return nil, errNotDelegable
		}
		cmd, err := s.lookup(args)
		if err != nil || !cmd.isTransactional() || cmd.name == "SELECT" || cmd.name == "PUBLISH" {
			return nil, errNotDelegable
		}
		calls, size = append(calls, newCall(cmd, args, nil)), size+queuedSize(args)
	}
	if size > maxTransactionBytes {
		return nil, errNotDelegable
	}
	return calls, nil
}

var errNotDelegable = fmt.Errorf("%w: these commands run only on the client's own node", events.ErrBadRequest)

// encodeDelegation returns the message for calls. EVALSHA becomes EVAL, because the receiver may lack the script and be
// unable to fetch it from this node.
func (s *session) encodeDelegation(exec bool, calls []call, cutoff events.Instant) []byte {
	d := delegation{Tenant: s.tenant(), Level: s.env.Level, Proto: s.out.Proto, Exec: exec, Cutoff: cutoff}
	for i := range calls {
		c := &calls[i]
		if c.isScript() {
			if code, err := scriptOf(s, c); err == nil {
				c.Args = append([][]byte{[]byte(strings.Replace(c.cmd.name, "SHA", "", 1)), code.Text}, c.Args[2:]...)
			}
		}
		d.Commands = append(d.Commands, c.Args)
	}
	message, _ := json.Marshal(d) // cannot fail
	return message
}

// executeDelegation serves [tcp.OpExecute] on the session of a peer, and returns the reply for the peer's client. An
// error means that nothing was executed. It is safe for concurrent use.
func (s *session) executeDelegation(message []byte) ([]byte, error) {
	var d delegation
	if err := json.Unmarshal(message, &d); err != nil {
		return nil, fmt.Errorf("%w: invalid transaction: %v", events.ErrBadRequest, err)
	}
	calls, err := s.server.delegableCalls(d.Commands)
	if err != nil || !d.Exec && len(calls) != 1 {
		return nil, errNotDelegable
	}
	for i := range calls {
		s.monitorCall(&calls[i])
	}
	delegate := &session{server: s.server, out: resp.Writer{Proto: d.Proto}, delegation: &d, capturing: true}
	delegate.initEnv()
	defer delegate.batch.Reset()
	delegate.env.Level, delegate.batch.Cutoff = d.Level, cmp.Or(d.Cutoff, s.server.node.Cutoffs.UntilPause())
	if d.Exec {
		err = executeAll(delegate, calls, nil)
	} else {
		err = delegate.execute(&calls[0])
	}
	switch {
	case errors.Is(err, errNotDelegable):
		return nil, errNotDelegable
	case delegate.disconnected:
		err = fmt.Errorf("%w: %s has no memory for the reply", events.ErrUnknown, s.server.node.Name)
		fallthrough
	case err != nil:
		delegate.out.Buf = nil
		delegate.out.Error(command.ErrorText(err))
	}
	return delegate.out.Buf, nil
}
