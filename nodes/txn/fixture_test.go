package txn

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"dht/events"
	"dht/nodes/coordinator"
	"dht/nodes/nodetest"
	"dht/nodes/peers"
)

// fixture is a cluster of three nodes in one process; see [nodetest.Three]. Transactions run on linux, and another
// client uses mac.
type fixture struct {
	*nodetest.Cluster
	*Manager // of linux

	t      *testing.T
	level  events.Level // of the transactions
	byName map[string]*coordinator.Coordinator
	filter atomic.Pointer[filter]
	delay  atomic.Int64 // of each answer, in nanoseconds
}

// filter sees each request between two nodes. An error takes the place of the answer. The request is then executed only
// if that error is errReplyLost.
type filter func(to string, op events.Op, r *events.Request) error

var (
	errCut       = &peers.NoAnswer{Cause: errors.New("the link is broken")}
	errReplyLost = &peers.NoAnswer{Sent: true, Cause: errors.New("the reply is lost")}
	errBody      = errors.New("the body has failed")
)

// inCluster runs test as a subtest with a new fixture, in simulated time.
func inCluster(t *testing.T, name string, copies events.Copies, test func(*testing.T, *fixture)) {
	t.Run(fmt.Sprintf("%s/copies=%d", name, copies), func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			f := &fixture{Cluster: nodetest.NewCluster(t, nodetest.Three(1, copies)), t: t}
			f.connect()
			test(t, f)
			f.Wait()
			synctest.Wait()
		})
	})
}

// atOneAndThreeCopies is like inCluster for both kinds of commit.
func atOneAndThreeCopies(t *testing.T, name string, test func(*testing.T, *fixture)) {
	inCluster(t, name, 1, test)
	inCluster(t, name, 3, test)
}

// connect gives each node a coordinator.
func (f *fixture) connect() {
	f.byName = map[string]*coordinator.Coordinator{}
	peer := func(name string) peers.Peer { return link{f, name} }
	for name, node := range f.Nodes {
		f.byName[name] = coordinator.New(coordinator.Options{
			Context:  f.t.Context(),
			Node:     node,
			Peer:     peer,
			Patience: time.Second,
		})
	}
	f.Manager = NewManager(f.byName["linux"])
	f.intercept(func(string, events.Op, *events.Request) error { return nil })
}

func (f *fixture) intercept(by filter) { f.filter.Store(&by) }

// cut makes the named nodes unreachable, and all others reachable.
func (f *fixture) cut(names ...string) {
	synctest.Wait()
	f.intercept(func(to string, _ events.Op, _ *events.Request) error {
		if slices.Contains(names, to) {
			return errCut
		}
		return nil
	})
}

// link leads to one node of a fixture.
type link struct {
	f  *fixture
	to string
}

func (l link) Send(op events.Op, reqs []events.Request, done func([]events.Answer, error)) {
	reqs = slices.Clone(reqs)
	var err error
	for i := range reqs {
		reqs[i].Key = slices.Clone(reqs[i].Key)
		reqs[i].Value = slices.Clone(reqs[i].Value)
		err = cmp.Or(err, (*l.f.filter.Load())(l.to, op, &reqs[i]))
	}
	if err != nil && !errors.Is(err, errReplyLost) {
		done(nil, err)
		return
	}

	l.f.byName[l.to].Proposer.Do(op, reqs, func(answers []events.Answer) {
		if err != nil {
			answers = nil
		}
		if delay := time.Duration(l.f.delay.Load()); delay > 0 {
			time.AfterFunc(delay, func() { done(answers, err) })
			return
		}
		done(answers, err)
	})
}

func (f *fixture) batch() *coordinator.Batch { return f.coordinator.NewBatch(func() {}, func() {}) }

// parse returns the request for a command such as "set a 1". The commands "setex" and "expire" set a TTL of a second.
func parse(command string) (events.Op, events.Request) {
	words := append(strings.Fields(command), "")
	r := events.Request{Key: []byte(words[1]), Value: []byte(words[2])}
	switch words[0] {
	case "get":
		return events.OpGet, r
	case "set":
		return events.OpPut, r
	case "setex":
		r.TTL = 1000
		return events.OpPut, r
	case "del":
		return events.OpDelete, r
	case "expire":
		r.Update = events.UpdateTouch
		r.TTL = 1000
	case "rename":
		r.Update = events.UpdateRename
		r.Other, r.Value = r.Value, nil
	default:
		r.Update = events.Update(words[0])
	}
	return events.OpUpdate, r
}

// commands splits a list such as "get a, set b 1".
func commands(list string) []string {
	return strings.FieldsFunc(list, func(r rune) bool { return r == ',' })
}

// keys splits a list such as "a b".
func keys(list string) (all [][]byte) {
	for key := range strings.FieldsSeq(list) {
		all = append(all, []byte(key))
	}
	return all
}

// describe returns the value of an answer, "-" for an absent key, "ok" for a write, or the code of the error.
func describe(a events.Answer, err error) string {
	switch {
	case err != nil:
		return string(events.CodeOf(err))
	case len(a.Value) > 0:
		return string(a.Value)
	case a.Status == events.StatusFound:
		return "empty"
	case a.Status == events.StatusStored:
		return "ok"
	}
	return "-"
}

// plain executes commands as the other client, outside any transaction, and describes their answers.
func (f *fixture) plain(list string) string {
	var replies []string
	for _, command := range commands(list) {
		op, r := parse(command)
		replies = append(replies, describe(do(f.byName["mac"].NewBatch(func() {}, func() {}), "", op, r)))
	}
	synctest.Wait()
	return strings.Join(replies, " ")
}

// wantValues checks the values of the keys a and b.
func (f *fixture) wantValues(want string) {
	f.t.Helper()
	if got := f.plain("get a, get b"); got != want {
		f.t.Errorf("a and b are %q, want %q", got, want)
	}
}

// script is a transaction that executes a list of commands.
type script struct {
	Txn
	batch *coordinator.Batch
	then  func(*View) error // if set, ends each attempt

	attempts  int
	replies   string // of the last attempt
	hooksRun  int
	runResult error
}

// script returns a transaction of the listed commands. The commands "fail" and "abandon" end it with an error.
func (f *fixture) script(list string) *script {
	s := &script{batch: f.batch()}
	var result error
	var body []string
	for _, command := range commands(list) {
		switch strings.TrimSpace(command) {
		case "fail":
			result = errBody
		case "abandon":
			result = ErrAbandoned
		default:
			body = append(body, command)
			_, r := parse(command)
			s.Add(keys(string(r.Key) + " " + string(r.Other))...)
		}
	}

	s.Do = func(v *View) error {
		s.attempts++
		s.replies = submit(v, strings.Join(body, ","))
		_ = v.OnCommit(Hook{Run: func() { s.hooksRun++ }})
		if s.then != nil {
			return cmp.Or(s.then(v), result)
		}
		return result
	}
	return s
}

// submit executes commands in a view, and describes their answers.
func submit(v *View, list string) string {
	var replies []string
	v.Reset()
	for i, command := range commands(list) {
		v.Submit(parse(command))
		replies = append(replies, describe(v.Outcome(i)))
	}
	return strings.Join(replies, " ")
}

// during makes the other client execute commands between the first attempt of s and its commit.
func (f *fixture) during(s *script, list string) {
	s.then = func(*View) error {
		if s.attempts == 1 {
			f.plain(list)
		}
		return nil
	}
}

func (f *fixture) run(s *script) {
	s.runResult = f.Run(s.batch, f.level, &s.Txn)
}

// runAsGroup queues the transactions, which must have the key a, behind another one, so that they commit together.
func (f *fixture) runAsGroup(group ...*script) {
	first := f.script("get a")
	proceed := make(chan struct{})
	first.then = func(*View) error {
		<-proceed
		return nil
	}

	var running sync.WaitGroup
	for _, s := range append([]*script{first}, group...) {
		running.Go(func() { f.run(s) })
		synctest.Wait()
	}
	close(proceed)

	running.Wait()
}

// wantResult checks what Run has returned for s, and that its hook has run once if it has committed, and otherwise not.
func (f *fixture) wantResult(s *script, want error) {
	f.t.Helper()
	if !errors.Is(s.runResult, want) {
		f.t.Errorf("Run() = %v, want %v", s.runResult, want)
	}

	wantHooks := 0
	if want == nil && !s.Changed {
		wantHooks = 1
	}
	if s.hooksRun != wantHooks {
		f.t.Errorf("the hook has run %d times, want %d", s.hooksRun, wantHooks)
	}
}

func (f *fixture) wantReplies(s *script, want string) {
	f.t.Helper()
	if s.replies != want {
		f.t.Errorf("the replies are %q, want %q", s.replies, want)
	}
}

// watch makes s depend on the current state of the listed keys, as mac reads it.
func (f *fixture) watch(s *script, list string) {
	f.t.Helper()
	mac := f.byName["mac"]
	watches, err := NewManager(mac).Watch(mac.NewBatch(func() {}, func() {}), f.level, keys(list))
	if err != nil {
		f.t.Fatal(err)
	}
	s.Watches = watches
	s.Add(keys(list)...)
}
