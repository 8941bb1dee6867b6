package nodetest

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"testing"
	"time"

	"dht/events"
	"dht/events/quorum"
)

// Path is a transport to the nodes of a cluster.
type Path interface {
	// Ask sends a message to the named node and returns its reply. Any error means that no reply arrived.
	Ask(ctx context.Context, to string, op events.Op, message []byte) ([]byte, error)
	// Stop disconnects one node, as if its process had died.
	Stop(name string)
	// Close shuts the transport down. It is idempotent.
	Close()
}

// Test runs the conformance suite, which checks that nodes answer correctly over a [Path]. Each case gets a cluster of
// three nodes. Test calls open for each cluster, and again after each change of its map.
func Test(t *testing.T, open func(*testing.T, *Cluster) Path) {
	for copies, tests := range map[events.Copies]map[string]func(*probe){1: singleOwnerCases(), 3: replicatedCases()} {
		maps.Copy(tests, commonCases())
		for name, test := range tests {
			t.Run(fmt.Sprintf("%s at copies = %s", name, copies), func(t *testing.T) {
				t.Parallel()
				p := &probe{T: t, open: open}
				p.start(Three(1, copies))
				test(p)
			})
		}
	}
}

// commonCases returns the cases for any number of copies.
func commonCases() map[string]func(*probe) {
	return map[string]func(*probe){
		"put, get, delete": putGetDelete,
		"any bytes":        anyBytes,
		"limits":           limits,
		"expiry":           expiry,
		"deadline and map": deadlineAndMap,
		"several entries":  severalEntries,
		"listing":          listing,
		"garbage":          garbage,
		"fields":           unsupportedFields,
		"updates":          updates,
		"if version":       ifVersion,
		"rename":           rename,
	}
}

// singleOwnerCases returns the cases in which an owner decides without a quorum.
func singleOwnerCases() map[string]func(*probe) {
	return map[string]func(*probe){
		"not the owner":    notTheOwner,
		"versions":         versions,
		"clocks":           clocks,
		"newer map":        newerMap,
		"every match":      everyMatch,
		"misplaced":        misplaced,
		"owner offline":    ownerOffline,
		"misplaced update": misplacedUpdate,
	}
}

// probe sends requests over one Path and checks the answers.
type probe struct {
	*testing.T
	open    func(*testing.T, *Cluster) Path
	cluster *Cluster
	path    Path
}

func (p *probe) start(c events.Cluster) {
	p.Helper()
	p.cluster = NewCluster(p.T, c)
	p.path = p.open(p.T, p.cluster)
	p.Cleanup(func() { p.path.Close() })
}

// change restarts the nodes and the path with another map.
func (p *probe) change(c events.Cluster) {
	p.Helper()
	p.path.Close()
	p.cluster.Change(c)
	p.path = p.open(p.T, p.cluster)
}

const patience = 30 * time.Second // longer than Cluster.Patience

// send sends reqs to one node. It returns nil if the node does not respond.
func (p *probe) send(node string, op events.Op, reqs ...events.Request) []events.Answer {
	p.Helper()
	ctx, cancel := context.WithTimeout(p.Context(), patience)
	defer cancel()
	reply, err := p.path.Ask(ctx, node, op, events.AppendRequests(nil, reqs...))
	if err != nil {
		return nil
	}
	answers, err := events.DecodeAnswers(reply)
	if err != nil {
		p.Fatalf("%s at %s: cannot decode %q: %v", op, node, reply, err)
	}
	return answers
}

// one sends a request to one node, and requires the given status and code.
func (p *probe) one(node string, op events.Op, r events.Request, status events.Status, code events.Code) events.Answer {
	p.Helper()
	answers := p.send(node, op, r)
	if len(answers) != 1 {
		p.Fatalf("%s of %q at %s: %d answers", op, r.Key, node, len(answers))
	}
	a := answers[0]
	if a.Status != status || a.Code != code || a.Node != node || a.Map != p.cluster.Map.ID() {
		p.Fatalf("%s of %q at %s: %s %q (%s) by %s, want %s %q", op, r.Key, node, a.Status, a.Code, a.Error, a.Node,
			status, code)
	}
	return a
}

// all broadcasts a request for as many rounds as package quorum requires, and returns the outcome.
func (p *probe) all(op events.Op, r events.Request) quorum.Outcome {
	p.Helper()
	m := p.cluster.Map
	q := quorum.Question{Op: op, Nodes: m.Names(nil), Owners: m.Names(m.Owners(r.Key, nil)), All: true, Broadcast: true}

	// With one copy, the owners decide alone. With several, the first owner coordinates a write, and a read needs
	// answers from enough owners for its level.
	switch {
	case !m.Copies().Replicated():
	case op.Writes():
		r.To = q.Owners[0]
		q.Owners = q.Owners[:1]
	default:
		q.Need = quorum.Needed(r.Level, len(q.Owners))
		q.Coordinators = q.Owners
	}

	// o.Ask returns the request of the current round. The tally collects the answers, and Next judges them.
	o := quorum.Begin(q, r)
	for more := true; more; more = o.Next() {
		for _, name := range q.Nodes {
			for _, a := range p.send(name, o.Ask().Op, *o.Ask().Request) {
				o.Tally().Add(a)
			}
		}
	}
	return o.Outcome()
}

// want broadcasts a request, and requires the given error code, or the given status if code is empty.
func (p *probe) want(op events.Op, r events.Request, status events.Status, code events.Code) quorum.Outcome {
	p.Helper()
	o := p.all(op, r)
	ok := o.Err == nil && o.Status == status
	if code != "" {
		ok = errors.Is(o.Err, code)
	}
	if !ok {
		p.Fatalf("%s of %q: got %s, %v; want %s %q", op, r.Key, o.Status, o.Err, status, code)
	}
	return o
}

// get requires a broadcast get of key to return value.
func (p *probe) get(key, value string) {
	p.Helper()
	if o := p.want(events.OpGet, request(key), events.StatusFound, ""); string(o.Winner.Value) != value {
		p.Fatalf("%q holds %q, want %q", key, o.Winner.Value, value)
	}
}

func (p *probe) put(key, value string) {
	p.Helper()
	p.want(events.OpPut, events.Request{Key: []byte(key), Value: []byte(value)}, events.StatusStored, "")
}

func request(key string) events.Request { return events.Request{Key: []byte(key)} }

// coordinated returns a get of key. With several copies, the get asks the first owner to coordinate it, because that
// owner's own copy may be stale.
func (p *probe) coordinated(key string) events.Request {
	r := request(key)
	if m := p.cluster.Map; m.Copies().Replicated() {
		r.To = m.NodeName(m.Owners(r.Key, nil)[0])
	}
	return r
}

// versionAt returns a version from a writer whose clock is ahead by d.
func (p *probe) versionAt(d time.Duration) events.Version {
	return events.NewClock(func() time.Time { return p.cluster.Now().Add(d) }).Next()
}
