package feed_test

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"dht/events"
	"dht/nodes/feed"
	"dht/nodes/placement"
)

// harness is a follower with scripted nodes.
type harness struct {
	*feed.Follower
	t       *testing.T
	now     time.Duration
	copies  int
	streams map[string]*feed.Message
	got     []string
}

// settled is the list of earlier maps when no map change is in progress.
var settled = []*placement.Map{}

func version(n int) (v events.Version) {
	v[6], v[8], v[15] = 0x70, 0x80, byte(n) // a UUIDv7
	return v
}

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

// newHarness starts a follower of the nodes a, b and c.
func newHarness(t *testing.T, copies int, lacks ...func(*feed.Change) bool) *harness {
	w := &harness{t: t, copies: copies, streams: map[string]*feed.Message{}}
	h := feed.Handler{
		Change: func(c feed.Change) { w.got = append(w.got, fmt.Sprintf("%s %s %d", c.Type, c.Key, c.Version[15])) },
		Behind: func(l feed.Loss) {
			w.got = append(w.got, fmt.Sprintf("%s %d", map[bool]string{true: "behind", false: "lost"}[l.Ongoing], l.Changes))
		}}
	if len(lacks) > 0 {
		h.Lacks = lacks[0]
	}
	w.Follower = feed.NewFollower(h, []byte("k"))
	w.SetMap(mapOf(t, 1, copies, "a", "b", "c"), settled, 0)
	w.send("abc")
	w.Start()
	w.advance(5*time.Second, "abc")
	return w
}

func (w *harness) stream(node string) *feed.Message {
	if w.streams[node] == nil {
		w.streams[node] = &feed.Message{Node: node, Stream: version(1), Epoch: 1}
	}
	return w.streams[node]
}

// send delivers one message from each of the nodes, whose names are single letters.
func (w *harness) send(nodes string, votes ...feed.Vote) {
	for _, node := range strings.Split(nodes, "") {
		m := *w.stream(node)
		for _, v := range votes {
			if v.Node = node; w.copies > 1 {
				v.Owners = w.copies
			}
			m.Votes = append(m.Votes, v)
		}
		w.stream(node).Seq += uint64(len(votes))
		w.Receive(&m, w.now, w.now)
	}
}

// advance moves the time forward while the given nodes send markers.
func (w *harness) advance(d time.Duration, nodes string) {
	for end := w.now + d; w.now < end; {
		w.now += 250 * time.Millisecond
		if w.now%time.Second == 0 {
			w.send(nodes)
		}
		w.Tick(w.now)
	}
}

func (w *harness) want(reports ...string) {
	w.t.Helper()
	if !slices.Equal(w.got, reports) {
		w.t.Errorf("at %v the follower reports %q, want %q", w.now, w.got, reports)
	}
	w.got = nil
}

// read answers the follower's request to read key k.
func (w *harness) read(state feed.State) {
	w.t.Helper()
	keys := w.Undecided(w.now)
	if len(keys) != 1 || string(keys[0]) != "k" {
		w.t.Fatalf("the follower wants to read %q, want k", keys)
	}
	w.Resolve(keys, []feed.State{state})
}

func vote(kind feed.Kind, t events.EventType, n int) feed.Vote {
	return feed.Vote{Kind: kind, Change: feed.Change{Type: t, Key: []byte("k"), Version: version(n)}}
}

func put(n int) feed.Vote { return vote(feed.Write, events.EventPut, n) }

func under(ballot int, v feed.Vote) feed.Vote {
	v.Ballot = version(ballot)
	return v
}

func TestFollower_OneCopy(t *testing.T) {
	w := newHarness(t, 1)
	w.send("a", put(1), vote(feed.Write, events.EventDelete, 2), put(3), vote(feed.Write, events.EventExpire, 3))
	w.want("put k 1", "delete k 2", "put k 3", "expire k 3")

	w.stream("a").Seq += 7 // a marker shows the gap, although no later change comes
	w.send("a")
	w.want("lost 7")

	w.stream("b").Stream = version(2)
	w.send("b")
	w.want("lost 0")

	w.advance(3750*time.Millisecond, "ab")
	w.want()
	if until := w.CompleteUntil(); until != w.now+250*time.Millisecond {
		t.Errorf("complete until %v at %v", until, w.now)
	}
	w.advance(time.Minute, "ab")
	w.want("behind 0")
	w.send("c")
	w.want("lost 0")

	w.stream("c").Code = events.ErrStopped
	w.send("c", put(4))
	w.want("put k 4", "behind 0")
}

func TestFollower_LateMessagesProveNothing(t *testing.T) {
	w := newHarness(t, 1)
	for sent := w.now; w.now < time.Minute; sent += 100 * time.Millisecond { // the link falls further and further behind
		w.advance(time.Second, "ab")
		w.Receive(w.stream("c"), sent, w.now)
	}
	w.want("behind 0")
}

func TestFollower_LeafMaySleepLonger(t *testing.T) {
	w := newHarness(t, 1)
	w.stream("c").Interval = events.LeafInterval
	w.send("c")
	if w.advance(10*time.Second, "ab"); len(w.Tick(w.now)) > 0 {
		t.Error("a leaf is woken between its markers")
	}
	w.advance(14*time.Second, "ab")
	w.want()
	w.advance(5*time.Second, "ab")
	w.want("behind 0")
}

func TestFollower_ThreeCopiesNeedTwoStreams(t *testing.T) {
	w := newHarness(t, 3)
	w.advance(time.Minute, "ab")
	w.send("ab", put(1))
	w.advance(time.Minute, "abc")
	w.advance(time.Minute, "bc")
	w.want("put k 1")

	w.send("a") // a write may have reached a and b just now, and be in neither stream
	w.stream("b").Stream = version(2)
	w.send("b")
	w.want("lost 0")

	w.advance(time.Minute, "abc")
	w.advance(time.Minute, "a")
	w.want("behind 0")
	w.send("b")
	w.want("lost 0")
}

func TestFollower_MapChanges(t *testing.T) {
	w := newHarness(t, 1)
	w.send("d") // d is joining, and not in the map yet
	w.stream("a").Epoch = 2
	w.send("a")
	if epoch, needed := w.NeedsMap(); epoch != 2 || !needed {
		t.Errorf("NeedsMap = %d, %v", epoch, needed)
	}
	w.SetMap(mapOf(t, 2, 1, "a", "b", "d"), settled, w.now)
	w.stream("c").Epoch = 2
	w.send("c")
	w.advance(time.Minute, "abd")
	w.want()

	w.stream("e").Epoch = 3 // e has owned keys since before its stream began
	w.send("e")
	w.SetMap(mapOf(t, 3, 1, "a", "b", "d", "e"), settled, w.now)
	w.want("lost 0")

	w.SetMap(mapOf(t, 4, 1, "a", "b", "d"), settled, w.now+time.Minute) // e dies before it learns that it has left
	w.advance(time.Minute, "abd")
	w.want("lost 0")

	w.stream("a").Epoch = 5 // and that map cannot be fetched
	w.advance(4*time.Second, "abd")
	w.want("behind 0")
}

func TestLearner_WaitsForAQuorum(t *testing.T) {
	w := newHarness(t, 3)
	w.send("a", put(1), put(1))
	w.want()
	w.send("b", put(1))
	w.want("put k 1")
	w.send("c", put(1))
	w.want()

	w.send("a", put(2)) // the same value under two ballots is not chosen
	w.send("b", under(3, vote(feed.Copy, events.EventPut, 2)))
	w.want()
	w.send("a", under(3, vote(feed.Held, events.EventPut, 2)))
	w.want("put k 2")

	w.send("a", put(4)) // it never gets a quorum
	w.send("bc", put(5))
	w.advance(time.Minute, "abc")
	w.want("put k 5")
}

func TestLearner_ReadsKeysThatVotesLeaveUndecided(t *testing.T) {
	w := newHarness(t, 3)
	w.send("a", put(2))
	if keys := w.Undecided(w.now); len(keys) > 0 {
		t.Errorf("it reads %q without waiting for votes", keys)
	}
	w.advance(time.Second, "ab")
	w.read(feed.State{Version: version(1), Live: true})
	w.want()
	w.advance(time.Second, "ab")
	w.read(feed.State{Version: version(2), Live: true})
	w.want("put k 2")

	w.send("a", vote(feed.Write, events.EventDelete, 3))
	w.advance(time.Second, "ab")
	w.read(feed.State{Version: version(4)})
	w.want("delete k 3")

	w.send("a", put(5))
	w.advance(time.Second, "ab")
	w.read(feed.State{Err: errors.New("offline")})
	w.want("lost 0")

	w.send("a", put(6))
	w.advance(11*time.Second, "ab")
	w.want("lost 0")
}

func TestLearner_CopiesAreNotChanges(t *testing.T) {
	w := newHarness(t, 3)
	w.send("c", vote(feed.Copy, events.EventPut, 1)) // c catches up
	w.send("ab", vote(feed.Held, events.EventPut, 1))
	w.send("abc", under(3, vote(feed.Held, events.EventDelete, 3)))
	w.advance(time.Minute, "abc")
	w.want()

	w.send("ab", vote(feed.Held, events.EventPut, 4)) // new owners report it before the old ones
	w.send("c", put(4))
	w.want("put k 4")

	w.send("ab", vote(feed.Copy, events.EventPut, 5)) // only c had it, so repair has completed it
	w.want("put k 5")
}

func TestLearner_CopyThatMayHideAWrite(t *testing.T) {
	for _, knowsVersions := range []bool{false, true} {
		w := newHarness(t, 3)
		if knowsVersions {
			w = newHarness(t, 3, func(*feed.Change) bool { return true })
		}
		w.advance(time.Minute, "ab")
		w.send("a", vote(feed.Copy, events.EventPut, 1)) // from c, which is out of reach
		w.advance(4*time.Second, "ab")
		if !knowsVersions {
			w.want("lost 0")
			continue
		}
		w.read(feed.State{Version: version(1), Live: true})
		w.want("put k 1")
	}
}

func TestLearner_ExpiresOnce(t *testing.T) {
	w := newHarness(t, 3)
	w.send("abc", put(1))
	w.send("aabc", vote(feed.Write, events.EventExpire, 1))
	w.send("abc", vote(feed.Write, events.EventExpire, 1), vote(feed.Held, events.EventDelete, 2))
	w.advance(time.Minute, "abc")
	w.want("put k 1", "expire k 1")
}

func TestLearner_ReportsLossOnOverflow(t *testing.T) {
	w := newHarness(t, 3)
	v := put(1)
	for i := range 70_000 {
		v.Key = fmt.Append(nil, i)
		w.send("a", v)
	}
	w.want("lost 0")
}

// Markers that take 400 ms to arrive are not late, but missing ones are.
func TestFollower_DistantNodeIsNotProbed(t *testing.T) {
	const trip, tick = 400 * time.Millisecond, 100 * time.Millisecond
	f := feed.NewFollower(feed.Handler{Behind: func(l feed.Loss) { t.Errorf("a loss: %+v", l) }}, nil)
	f.SetMap(mapOf(t, 1, 1, "a"), settled, 0)
	now := time.Second
	for ; now <= 10*time.Second; now += tick {
		if now%time.Second == 0 {
			f.Receive(&feed.Message{Node: "a", Stream: version(1), Epoch: 1}, now-trip, now)
			f.Start()
		}
		if probe := f.Tick(now); len(probe) > 0 {
			t.Fatalf("a probe at %v", now)
		}
	}
	if probe := f.Tick(now + 3*time.Second/2); len(probe) != 1 {
		t.Errorf("after a missing marker it probes %v", probe)
	}
}

// pinnedTo returns a map of a, b and c in which one node owns all keys that the harness follows.
func pinnedTo(t *testing.T, epoch uint64, owner string) *placement.Map {
	t.Helper()
	c := mapOf(t, epoch, 1, "a", "b", "c").Cluster()
	c.Nodes[owner[0]-'a'].Rule = `prefix "k"`
	m, err := placement.New(c)
	if err != nil {
		t.Fatal(err)
	}
	return m
}

func (w *harness) adopt(nodes string, m *placement.Map) {
	w.SetMap(m, settled, w.now)
	for _, node := range strings.Split(nodes, "") {
		w.stream(node).Epoch = m.Epoch()
	}
	w.send(nodes)
}

func TestFollower_NeedsOnlyTheOwnersOfItsPrefix(t *testing.T) {
	w := newHarness(t, 1)
	w.adopt("abc", pinnedTo(t, 2, "a"))
	w.advance(time.Minute, "a")
	w.adopt("a", pinnedTo(t, 3, "a"))
	w.advance(time.Minute, "ab")
	w.want()
	if w.CompleteUntil() <= w.now {
		t.Errorf("complete until %v at %v", w.CompleteUntil(), w.now)
	}

	w.adopt("b", pinnedTo(t, 4, "b")) // a may go on writing under the old map
	w.advance(time.Minute, "b")
	w.want("behind 0")
	w.adopt("a", pinnedTo(t, 4, "b"))
	w.advance(time.Minute, "b")
	w.want("lost 0")

	w.adopt("b", pinnedTo(t, 6, "b")) // map 5 may have had another owner
	w.want("lost 0")
	w.adopt("b", pinnedTo(t, 7, "c"))
	w.want("behind 0")
}

// A client may begin with a map that the cluster has left long ago. Its owners are not needed.
func TestFollower_BeginsWithAnOutdatedMap(t *testing.T) {
	f := feed.NewFollower(feed.Handler{}, []byte("k"))
	f.SetMap(mapOf(t, 1, 1, "a", "b"), settled, 0)
	f.Receive(&feed.Message{Node: "a", Stream: version(1), Epoch: 2}, 0, 0)
	f.Receive(&feed.Message{Node: "c", Stream: version(1), Epoch: 2}, 0, 0)

	f.SetMap(mapOf(t, 2, 3, "a", "b", "c"), settled, 0)
	if !f.Complete() {
		t.Error("two of three copies do not suffice")
	}
}

func TestFollower_BeginsDuringAMove(t *testing.T) {
	for before, complete := range map[string]bool{"a": false, "b": true} {
		f := feed.NewFollower(feed.Handler{}, []byte("k"))
		f.SetMap(pinnedTo(t, 2, "b"), []*placement.Map{pinnedTo(t, 1, before)}, 0)
		f.Receive(&feed.Message{Node: "b", Stream: version(1), Epoch: 2}, 0, 0)
		if f.Complete() != complete {
			t.Errorf("keys move from %s to b, and only b is up: complete = %v", before, !complete)
		}
	}
}

func TestLearner_ConfirmsTheExpiryOfAMovingKey(t *testing.T) {
	for state, want := range map[feed.State][]string{
		{Version: version(2), Live: true}: nil,
		{Version: version(2)}:             nil, // deleted before the subscription
		{Version: version(1)}:             {"expire k 1"},
	} {
		w := newHarness(t, 1)
		w.send("a", vote(feed.Unsure, events.EventExpire, 1))
		w.advance(time.Second, "abc")
		w.want()
		w.read(state)
		w.advance(time.Minute, "abc")
		w.want(want...)
	}
}

// An older node sends all keys with the prefix, even if one key was requested.
func TestFollower_ExactKey(t *testing.T) {
	w := newHarness(t, 1)
	w.Exact = true
	longer := put(1)
	longer.Key = []byte("k.bak")
	w.send("a", longer, put(2))
	w.want("put k 2")
}
