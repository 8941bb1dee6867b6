package feed_test

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"dht/events"
	"dht/nodes/feed"
	"dht/nodes/placement"
)

// harness is a follower of the prefix "k", with a fake clock. A test makes fake nodes send it messages, and then checks
// with wantReports what it has passed to its handler.
type harness struct {
	*feed.Follower
	t       *testing.T
	now     time.Duration
	copies  int
	reports []report // since the last call of wantReports
}

// newHarness starts a follower of a cluster with three nodes, whose streams have been intact for five seconds.
func newHarness(t *testing.T, copies int) (h *harness, a, b, c *fakeNode) {
	return newHarnessWithLacks(t, copies, nil)
}

// newHarnessWithLacks is like newHarness for a subscriber that sets [feed.Handler.Lacks].
func newHarnessWithLacks(t *testing.T, copies int, lacks func(*feed.Change) bool) (h *harness, a, b, c *fakeNode) {
	h = &harness{t: t, copies: copies}
	h.Follower = feed.NewFollower(feed.Handler{Change: h.noteChange, Behind: h.noteLoss, Lacks: lacks}, []byte("k"))
	h.SetMap(mapOf(t, 1, copies, "a", "b", "c"), settled, 0)

	a, b, c = h.newNode("a"), h.newNode("b"), h.newNode("c")
	sendMarkers(a, b, c)
	h.Start()
	h.advance(5*time.Second, a, b, c)
	return h, a, b, c
}

// advance moves the clock forward. The running nodes send a progress marker every second, and all others are silent.
func (h *harness) advance(d time.Duration, running ...*fakeNode) {
	for end := h.now + d; h.now < end; {
		h.now += 250 * time.Millisecond
		if h.now%time.Second == 0 {
			sendMarkers(running...)
		}
		h.Tick(h.now)
	}
}

// adoptMap gives a map to the follower, and to some nodes, which announce it with a marker.
func (h *harness) adoptMap(m *placement.Map, nodes ...*fakeNode) {
	h.SetMap(m, settled, h.now)
	for _, n := range nodes {
		n.next.Epoch = m.Epoch()
	}
	sendMarkers(nodes...)
}

// answerRead checks that the follower wants to read the key k, and gives it the result.
func (h *harness) answerRead(state feed.State) {
	h.t.Helper()
	keys := h.Undecided(h.now)
	if len(keys) != 1 || string(keys[0]) != "k" {
		h.t.Fatalf("the follower wants to read %q, want k", keys)
	}
	h.Resolve(keys, []feed.State{state})
}

// report describes one call of the follower's handler.
type report struct {
	change  events.EventType // empty for a loss
	key     string
	version events.Version

	ongoing bool  // see [feed.Loss]
	missed  int64 // the number of lost changes, if it is known
}

var (
	possibleLoss = report{}              // changes may have been missed, but the feed is complete again
	ongoingLoss  = report{ongoing: true} // the feed is incomplete, so further changes may be missed
)

func lossOf(changes int64) report { return report{missed: changes} }

// changeOf returns the report of the change that v votes for.
func changeOf(v feed.Vote) report {
	return report{change: v.Type, key: string(v.Key), version: v.Version}
}

func (h *harness) noteChange(c feed.Change) {
	h.reports = append(h.reports, changeOf(feed.Vote{Change: c}))
}

func (h *harness) noteLoss(l feed.Loss) {
	h.reports = append(h.reports, report{ongoing: l.Ongoing, missed: l.Changes})
}

func (r report) String() string {
	if r.change == "" {
		return fmt.Sprintf("loss(ongoing: %v, changes: %d)", r.ongoing, r.missed)
	}
	return fmt.Sprintf("%s(%s, version %d)", r.change, r.key, r.version[15])
}

// wantReports checks all that the follower has reported since the last check.
func (h *harness) wantReports(want ...report) {
	h.t.Helper()
	if !slices.Equal(h.reports, want) {
		h.t.Errorf("at %v the follower reports %v, want %v", h.now, h.reports, want)
	}
	h.reports = nil
}

func (h *harness) wantNoReports() {
	h.t.Helper()
	h.wantReports()
}

// fakeNode sends one stream to the follower. Its messages arrive at once.
type fakeNode struct {
	h    *harness
	next feed.Message // its next message, without votes
}

// newNode returns a node that uses the first map, and has sent nothing yet.
func (h *harness) newNode(name string) *fakeNode {
	return &fakeNode{h: h, next: feed.Message{Node: name, Stream: version(1), Epoch: 1}}
}

// send sends one message with the votes.
func (n *fakeNode) send(votes ...feed.Vote) {
	m := n.next
	for _, v := range votes {
		v.Node = m.Node
		if n.h.copies > 1 {
			v.Owners = n.h.copies
		}
		m.Votes = append(m.Votes, v)
	}

	n.next.Seq += uint64(len(votes))
	n.h.Receive(&m, n.h.now, n.h.now)
}

// dropVotes skips the numbers of some votes, as if they had been lost on the way.
func (n *fakeNode) dropVotes(count uint64) { n.next.Seq += count }

// restart gives the node's stream another ID, as after a crash.
func (n *fakeNode) restart() { n.next.Stream = version(2) }

// sendMarkers makes each node send a message without votes.
func sendMarkers(nodes ...*fakeNode) {
	for _, n := range nodes {
		n.send()
	}
}

// sendFromEach makes each node send the same vote.
func sendFromEach(v feed.Vote, nodes ...*fakeNode) {
	for _, n := range nodes {
		n.send(v)
	}
}

// version returns the nth of a series of ascending versions.
func version(n int) (v events.Version) {
	v[6], v[8], v[15] = 0x70, 0x80, byte(n) // a UUIDv7
	return v
}

// put, deletion and expiry return the vote for a change of the key k with version(n).
func put(n int) feed.Vote      { return voteFor(events.EventPut, n) }
func deletion(n int) feed.Vote { return voteFor(events.EventDelete, n) }
func expiry(n int) feed.Vote   { return voteFor(events.EventExpire, n) }

func voteFor(t events.EventType, n int) feed.Vote {
	return feed.Vote{Kind: feed.Write, Type: t, Key: []byte("k"), Version: version(n)}
}

// withKind returns v with another reason than a client's write.
func withKind(kind feed.Kind, v feed.Vote) feed.Vote {
	v.Kind = kind
	return v
}

// withBallot returns v as it is stored under the ballot version(n).
func withBallot(n int, v feed.Vote) feed.Vote {
	v.Ballot = version(n)
	return v
}

// settled is the list of earlier maps when no map change is in progress.
var settled = []*placement.Map{}

// mapOf returns a map in which every node may own any key.
func mapOf(t *testing.T, epoch uint64, copies int, names ...string) *placement.Map {
	t.Helper()
	c := events.Cluster{Name: "test", Epoch: epoch, Copies: events.Copies(copies)}
	for _, name := range names {
		c.Nodes = append(c.Nodes, events.Member{Name: name, Rule: "otherwise"})
	}
	m, err := placement.New(c)
	if err != nil {
		t.Fatal(err)
	}
	return m
}

// pinnedTo returns a map of a, b and c in which one node owns all keys with the prefix "k".
func pinnedTo(t *testing.T, epoch uint64, owner string) *placement.Map {
	t.Helper()
	names := []string{"a", "b", "c"}
	c := mapOf(t, epoch, 1, names...).Cluster()
	c.Nodes[slices.Index(names, owner)].Rule = `prefix "k"`
	m, err := placement.New(c)
	if err != nil {
		t.Fatal(err)
	}
	return m
}
