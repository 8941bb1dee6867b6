//go:build unix

package chaos_test

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"maps"
	"math/rand/v2"
	"os"
	"slices"
	"strconv"
	"sync"
	"syscall"
	"testing"
	"time"

	"dht/client"
	"dht/events"
	"dht/nodes/nodetest/needs"
)

const (
	mirrorKeys      = 200
	mayBeWrongFor   = 5 * time.Second  // while a mirror claims to be current
	convergesWithin = 10 * time.Second // after the last fault
)

// TestMirrors keeps a mirror and two followers at each node while nodes are killed, paused and cut off and the rules
// change. Each round has its own seed.
// DHT_ROUNDS sets their number, which is spread over several clusters.
func TestMirrors(t *testing.T) {
	needs.Time(t)
	t.Parallel()
	rounds := 6
	if n, err := strconv.Atoi(os.Getenv("DHT_ROUNDS")); err == nil {
		rounds = n
	}
	clusters := 2 * min(3, 1+rounds/50)
	for i := range clusters {
		copies := []int{1, 3}[i%2]
		t.Run(fmt.Sprint("copies = ", copies), func(t *testing.T) {
			t.Parallel()
			m := newMirrors(newCluster(t, copies))
			for seed := i; seed < rounds && !t.Failed(); seed += clusters {
				m.round(fmt.Sprint("seed ", seed), func() string { return m.disturb(rand.New(rand.NewPCG(uint64(seed), 1))) })
			}
		})
	}
}

// testMirrorsDuringUpgrade restarts and pauses nodes of the last release, and then replaces them.
func testMirrorsDuringUpgrade(t *testing.T, old string) {
	for _, copies := range []int{1, 3} {
		t.Run(fmt.Sprint("copies = ", copies), func(t *testing.T) {
			t.Parallel()
			m := newMirrors(newClusterOf(t, old, copies))
			m.round("old nodes", func() string {
				m.signal(1, syscall.SIGSTOP)
				m.stop(2, syscall.SIGKILL)
				m.startAll(2, 3)
				m.signal(1, syscall.SIGCONT)
				return "b is paused, c is killed"
			})
			m.program = "dht"
			m.round("upgrade", func() string {
				m.restartGently(0, time.Now())
				m.restartGently(3, time.Now())
				return "a and d are upgraded"
			})
		})
	}
}

// mirrors is a cluster with a mirror and a writer at each node.
type mirrors struct {
	*cluster
	all     map[string]keyCopy // by its description
	joiners []*follower        // each replaces its stream during a fault, and so joins the feed of another
	writers [nodes]*client.Client

	mu     sync.Mutex
	writes [mirrorKeys][]write // the value of a put is its index
}

// keyCopy is a [client.Mirror] or a [follower].
type keyCopy interface {
	Current() bool
	Err() error
	Get(key []byte) ([]byte, bool)
	All() iter.Seq2[[]byte, []byte]
}

type write struct {
	delete bool
	acked  time.Time // zero if it has failed or is in flight, and so may take effect at any time
}

func mirrorKey(i int) []byte { return fmt.Append(nil, "m/", i) }

func newMirrors(c *cluster) *mirrors {
	m := &mirrors{cluster: c, all: map[string]keyCopy{}}
	for i := range nodes {
		m.writers[i] = c.client(i)
		var err error
		watcher := c.client(i)
		if !eventually(c.t, startTimeout, func(context.Context) bool {
			m.all["the mirror at "+name(i)], err = watcher.Mirror(c.t.Context(), []byte("m/"))
			return err == nil
		}) {
			c.t.Fatal(err)
		}

		m.joiners = append(m.joiners, c.newFollower(i, "m/"))
		m.all["the first follower at "+name(i)] = c.newFollower(i, "m/")
		m.all["the second follower at "+name(i)] = m.joiners[i]
	}
	return m
}

// round writes during a fault, and checks the mirrors all the time.
func (m *mirrors) round(name string, fault func() (what string)) {
	checking, stopChecking := context.WithCancel(m.t.Context())
	writing, stopWriting := context.WithCancel(checking)
	var running sync.WaitGroup
	defer running.Wait()
	defer stopChecking()
	running.Go(func() {
		for pause(checking, 100*time.Millisecond) && m.checkClaims(name) {
		}
	})
	for i := range nodes {
		running.Go(func() { m.write(writing, i) })
	}
	for _, joiner := range m.joiners {
		running.Go(func() { joiner.restart.Store(pause(writing, rand.N(5*time.Second))) })
	}
	what := fault()
	healed := time.Now()
	pause(writing, time.Second) // also write while the nodes find each other again
	stopWriting()
	var difference string
	if !eventually(m.t, convergesWithin-time.Since(healed), func(context.Context) bool {
		difference = m.difference()
		return difference == ""
	}) {
		m.t.Errorf("%s: %v after %s: %s", name, convergesWithin, what, difference)
	}
	m.t.Logf("%s: %s; equal after %.1f s", name, what, time.Since(healed).Seconds())
}

// write changes the keys of one writer until ctx is done.
func (m *mirrors) write(ctx context.Context, writer int) {
	for pause(ctx, 100*time.Millisecond) {
		key, w := writer+nodes*rand.IntN(mirrorKeys/nodes), write{delete: rand.IntN(4) == 0}
		m.mu.Lock()
		n := len(m.writes[key])
		m.writes[key] = append(m.writes[key], w)
		m.mu.Unlock()
		var err error
		if w.delete {
			_, err = m.writers[writer].Delete(ctx, mirrorKey(key))
		} else {
			_, err = m.writers[writer].Put(ctx, mirrorKey(key), fmt.Append(nil, n))
		}
		if err == nil {
			m.mu.Lock()
			m.writes[key][n].acked = time.Now()
			m.mu.Unlock()
		}
	}
}

// checkClaims fails the test if a mirror claims to be current although it has been wrong for too long.
func (m *mirrors) checkClaims(round string) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	for who, mirror := range m.all {
		due := time.Now().Add(-mayBeWrongFor)
		if !mirror.Current() {
			continue
		}
		for key, writes := range m.writes {
			if value, ok := mirror.Get(mirrorKey(key)); !isPlausible(writes, due, string(value), ok) {
				m.t.Errorf("%s: %s claims to be current, and has %s = %q, %v after %+v", round, who,
					mirrorKey(key), value, ok, writes)
				return false
			}
		}
	}
	return true
}

// isPlausible reports whether a value, or its absence, reflects every write that was acknowledged before due.
func isPlausible(writes []write, due time.Time, value string, present bool) bool {
	for n, w := range slices.Backward(writes) {
		if present && value == strconv.Itoa(n) || !present && w.delete {
			return true
		}
		if !w.acked.IsZero() && w.acked.Before(due) { // only a write with an unknown outcome can have come after it
			return slices.ContainsFunc(writes[:n], func(w write) bool { return w.acked.IsZero() && w.delete && !present }) ||
				present && isUnacknowledged(writes, value)
		}
	}
	return !present
}

func isUnacknowledged(writes []write, value string) bool {
	n, err := strconv.Atoi(value)
	return err == nil && n < len(writes) && writes[n].acked.IsZero()
}

// difference describes a mirror that is not current or differs from the table, if there is one.
func (m *mirrors) difference() string {
	for who, mirror := range m.all {
		if !mirror.Current() {
			return fmt.Sprintf("%s is not current (%v)", who, mirror.Err())
		}
	}
	keys, table := make([][]byte, mirrorKeys), map[string]string{}
	for i := range keys {
		keys[i] = mirrorKey(i)
	}
	for _, r := range m.writers[0].GetMany(m.t.Context(), keys) {
		if r.Err == nil {
			table[string(r.Key)] = string(r.Value)
		} else if !errors.Is(r.Err, events.ErrNotFound) {
			return r.Err.Error()
		}
	}
	for who, mirror := range m.all {
		got := map[string]string{}
		for key, value := range mirror.All() {
			got[string(key)] = string(value)
		}
		if !maps.Equal(got, table) {
			return fmt.Sprintf("%s has\n%v\nand the table\n%v", who, got, table)
		}
	}
	return ""
}

// disturb causes one or two faults at once, sometimes during a change of the rules, and heals them.
func (m *mirrors) disturb(random *rand.Rand) (what string) {
	if random.IntN(4) == 0 {
		what = m.changeRules(random)
	}
	var heal []func()
	for _, i := range random.Perm(nodes)[:1+random.IntN(2)] {
		switch kind := random.IntN(5); kind {
		case 0, 1:
			how := []syscall.Signal{syscall.SIGKILL, syscall.SIGTERM}[kind]
			what += fmt.Sprintf("%s %v, ", name(i), how)
			m.stop(i, how)
			heal = append(heal, func() { m.startAll(i, i+1) })
		case 2:
			what += name(i) + " paused, "
			m.signal(i, syscall.SIGSTOP)
			heal = slices.Insert(heal, 0, func() { m.signal(i, syscall.SIGCONT) })
		default:
			loses, others := random.IntN(2) == 0, random.Perm(nodes)[:1+random.IntN(nodes)]
			what += fmt.Sprintf("%s cut from %v (loses: %v), ", name(i), others, loses)
			for _, j := range others {
				heal = slices.Insert(heal, 0, m.links.cut(i, j, loses), m.links.cut(j, i, loses))
			}
		}
	}
	lasts := 200*time.Millisecond + time.Duration(random.Int64N(int64(7*time.Second)))
	pause(m.t.Context(), lasts)
	for _, h := range heal {
		h()
	}
	return what + "for " + lasts.Round(100*time.Millisecond).String()
}

// changeRules gives every node a random weight, and does not wait for the keys to move.
func (m *mirrors) changeRules(random *rand.Rand) (what string) {
	rules := make([]string, nodes)
	for i := range rules {
		rules[i] = fmt.Sprint("otherwise weight ", 1+random.IntN(9))
	}
	var err error
	if !eventually(m.t, startTimeout, func(ctx context.Context) bool {
		current, failed := m.writers[0].Map(ctx)
		if err = failed; err != nil {
			return false
		}
		next := current.Cluster()
		next.Epoch++
		for i := range next.Nodes {
			next.Nodes[i].Rule = rules[i]
		}
		err = m.writers[0].Apply(ctx, next)
		return err == nil
	}) {
		m.t.Errorf("change the rules: %v", err)
	}
	return "new rules, "
}
