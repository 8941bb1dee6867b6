package queue

import (
	"context"
	"fmt"
	"iter"
	"maps"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"dht/events"
)

// fixture is a home and the keys that it reads. Its tests run in virtual time.
type fixture struct {
	*testing.T
	*home
	clock   *events.Clock
	changes chan watched

	mu      sync.Mutex
	keys    map[string]Change
	scanned int
	failure error // of scans
	isDeaf  bool  // changes are not reported
}

type watched struct {
	Change
	err error
}

// withHome calls fill, starts the home, and calls test.
func withHome(t *testing.T, fill, test func(*fixture)) {
	synctest.Test(t, func(t *testing.T) {
		f := &fixture{T: t, clock: events.NewClock(time.Now), changes: make(chan watched), keys: map[string]Change{}}
		f.isDeaf = true
		fill(f)
		f.isDeaf = false

		ctx, stop := context.WithCancel(t.Context())
		f.home = newHome(ctx, []byte("q/"), time.Now)
		var running sync.WaitGroup
		running.Go(func() { f.run(f) })
		defer running.Wait()
		defer stop()
		test(f)
	})
}

func (f *fixture) Watch(ctx context.Context, _ []byte) (iter.Seq2[Change, error], error) {
	return func(yield func(Change, error) bool) {
		for {
			select {
			case w := <-f.changes:
				if !yield(w.Change, w.err) {
					return
				}
			case <-ctx.Done():
				return
			}
		}
	}, nil
}

func (f *fixture) Scan(context.Context, []byte) iter.Seq2[Change, error] {
	f.mu.Lock()
	defer f.mu.Unlock()
	all := slices.Collect(maps.Values(f.keys))
	f.scanned += len(all)
	failure := f.failure

	return func(yield func(Change, error) bool) {
		if failure != nil {
			yield(Change{}, failure)
		}
		for _, c := range all {
			yield(c, nil)
		}
	}
}

// write stores a value, or deletes the key if that is empty.
func (f *fixture) write(key, value string) {
	c := Change{Key: []byte(key), Value: []byte(value), Version: f.clock.Next(), IsDeleted: value == ""}
	f.mu.Lock()
	f.keys[key] = c
	if c.IsDeleted {
		delete(f.keys, key)
	}
	f.mu.Unlock()

	if !f.isDeaf {
		f.changes <- watched{Change: c}
	}
}

func dueIn(d time.Duration) string { return fmt.Sprintf(`{"due":%d}`, time.Now().Add(d).UnixMilli()) }

func (f *fixture) ask(q question) offer {
	f.Helper()
	o, err := f.answer(q)
	if err != nil {
		f.Fatal(err)
	}
	return o
}

// want checks the next offer, and how long it has taken. It returns the offer.
func (f *fixture) want(key string, after time.Duration) offer {
	f.Helper()
	synctest.Wait()
	start := time.Now()
	o := f.ask(question{Wait: time.Minute})
	if string(o.Key) != key || time.Since(start) != after {
		f.Fatalf("got %+v (%s) after %v, want %q after %v", o, o.Key, time.Since(start), key, after)
	}
	return o
}

func TestHome_OffersInOrder(t *testing.T) {
	withHome(t, func(f *fixture) {
		f.write("late", dueIn(10*time.Second))
		f.write("z", `{"due":0}`)
		f.write("y", `{"due":0}`)
		f.write("note", `{"text":"no job"}`)
	}, func(f *fixture) {
		// A job counts as due from its write, so it passes neither those before it, nor one that is retried.
		f.want("z", 0)
		f.write("z", dueIn(time.Second))
		time.Sleep(2 * time.Second)
		f.write("new", `{"due":0}`)

		for _, key := range []string{"y", "z", "new"} {
			f.want(key, 0)
			f.write(key, "")
		}
		synctest.Wait()
		if o := f.ask(question{}); o.Key != nil || o.Later != 1 || o.Ignored != 1 || o.err() != nil {
			f.Errorf("got %+v, want one later job and one other key", o)
		}
		f.want("late", 8*time.Second)
	})
}

func TestHome_OfferThatIsNotClaimed(t *testing.T) {
	withHome(t, func(f *fixture) { f.write("a", `{"due":0}`) }, func(f *fixture) {
		o := f.want("a", 0)
		f.want("a", offerLasts)
		tell := func(offered events.Version, actual rank) {
			f.ask(question{Report: &report{Key: o.Key, Offered: offered, Actual: actual}, OnlyReport: true})
		}

		tell(o.Rank.Version, o.Rank) // its worker has gone
		f.want("a", 0)
		tell(o.Rank.Version, rank{time.Now().Add(7 * time.Second).UnixMilli(), o.Rank.Version})
		f.want("a", 7*time.Second)

		// A report must not remove a job that was enqueued again since.
		f.write("a", `{"due":0}`)
		synctest.Wait()
		tell(o.Rank.Version, rank{})
		again := f.want("a", 0)
		tell(again.Rank.Version, rank{})
		f.want("", time.Minute)
	})
}

func TestHome_WakesOneAskerForEachJob(t *testing.T) {
	withHome(t, func(*fixture) {}, func(f *fixture) {
		got := make(chan string, 10)
		var askers sync.WaitGroup
		for range cap(got) {
			askers.Go(func() { got <- string(f.ask(question{Wait: offerLasts / 2}).Key) })
		}
		synctest.Wait()
		for _, key := range []string{"a", "b", "c"} {
			f.write(key, `{"due":0}`)
		}

		synctest.Wait()
		if len(got) != 3 {
			f.Errorf("%d askers have returned, want 3", len(got))
		}
		askers.Wait()
	})
}

func TestHome_RecoversFromALoss(t *testing.T) {
	withHome(t, func(*fixture) {}, func(f *fixture) {
		synctest.Wait()
		f.isDeaf = true
		f.write("missed", `{"due":0}`)
		f.failure = events.ErrOwnerOffline
		f.changes <- watched{err: ErrLost}

		// The jobs that it finds are offered, but it does not claim that there are no others.
		f.want("missed", 0)
		if o := f.ask(question{}); o.Code != events.ErrOwnerOffline {
			f.Errorf("got %+v, want ErrOwnerOffline", o)
		}

		f.mu.Lock()
		f.failure = nil
		f.mu.Unlock()
		f.isDeaf = false
		f.write("missed", "")
		if o := f.want("", time.Minute); o.err() != nil {
			f.Errorf("after the node's return: %v", o.err())
		}

		f.changes <- watched{err: events.ErrPermission}
		synctest.Wait()
		if _, err := f.answer(question{}); err != events.ErrPermission {
			f.Errorf("after the end of its watch: got %v, want ErrPermission", err)
		}
	})
}

func TestHome_WakesForAnEarlierJob(t *testing.T) {
	withHome(t, func(f *fixture) { f.write("later", dueIn(4*time.Second)) }, func(f *fixture) {
		synctest.Wait()
		f.write("sooner", dueIn(time.Second))
		f.want("sooner", time.Second)
	})
}

// pausedScan is a source whose scans wait for a signal after they have read the keys.
type pausedScan struct {
	*fixture
	resume chan struct{}
}

func (p pausedScan) Scan(ctx context.Context, prefix []byte) iter.Seq2[Change, error] {
	keys := p.fixture.Scan(ctx, prefix)
	<-p.resume
	return keys
}

// A scan does not make up for changes that are lost while it runs.
func TestHome_LossDuringAScan(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := &fixture{T: t, clock: events.NewClock(time.Now), changes: make(chan watched), keys: map[string]Change{}}
		f.home = newHome(t.Context(), []byte("q/"), time.Now)
		source := pausedScan{f, make(chan struct{})}
		var running sync.WaitGroup
		running.Go(func() { f.run(source) })
		defer running.Wait()
		defer f.end(nil)

		synctest.Wait()
		f.isDeaf = true
		f.write("missed", `{"due":0}`)
		f.changes <- watched{err: ErrLost}
		synctest.Wait()
		close(source.resume)

		f.want("missed", 0)
	})
}

// A backlog of several windows comes in order, although jobs are added and leased meanwhile. The index stays small, and
// the scans cost each job a constant.
func TestHome_WorksOffABacklog(t *testing.T) {
	const backlog = 5 * minWindow
	var want []string
	enqueue := func(f *fixture) {
		key := fmt.Sprintf("%x", rand.Uint64())
		f.write(key, `{"due":0}`)
		want = append(want, key)
	}

	withHome(t, func(f *fixture) {
		for range backlog {
			enqueue(f)
		}
		for i := range minWindow {
			f.write(fmt.Sprint("delayed/", i), dueIn(1000*time.Hour))
		}
	}, func(f *fixture) {
		for i := 0; i < len(want); i++ {
			// A scan may bring back a job that was finished while it ran.
			o := f.ask(question{Wait: time.Minute})
			for o.Key != nil && f.keys[string(o.Key)].Version != o.Rank.Version {
				o = f.ask(question{Wait: time.Minute, Report: &report{Key: o.Key, Offered: o.Rank.Version}})
			}
			if string(o.Key) != want[i] {
				f.Fatalf("job %d is %+v (%s), want %s", i, o, o.Key, want[i])
			}
			f.write(want[i], dueIn(time.Hour))
			f.write(want[i], "")
			if i%10 == 0 {
				enqueue(f)
			}

			f.update(func() {
				if n := len(f.index.byKey); n >= 2*minWindow || n != len(f.index.order) {
					f.Fatalf("the index has %d keys and %d jobs", n, len(f.index.order))
				}
			})
		}

		f.want("", time.Minute)
		if f.scanned > windowShare*len(want) {
			f.Errorf("%d jobs took scans of %d keys", len(want), f.scanned)
		}
	})
}

func TestIndex_WindowGrowsWithTheBacklog(t *testing.T) {
	x := newIndex()
	x.scanned = 100 * minWindow * windowShare
	x.beginScan()
	if x.window != 100*minWindow {
		t.Errorf("the window has %d jobs, want %d", x.window, 100*minWindow)
	}
}

// Jobs that arrive after a scan can overfill the window too. The index must then not offer a job that follows one
// which it has dropped.
func TestIndex_TrimsBetweenScans(t *testing.T) {
	x := newIndex()
	x.beginScan()
	x.endScan()
	x.window = 8
	for due := int64(16); due > 0; due-- {
		x.put(fmt.Append(nil, due), rank{due, events.Version{1}})
	}
	x.postpone(x.first(), 100)
	x.remove([]byte("5"))

	var offered []string
	for e := x.first(); e != nil; e = x.first() {
		offered = append(offered, e.key)
		x.remove([]byte(e.key))
	}
	if got := fmt.Sprint(offered); got != "[2 3 4 6 7 8]" || !x.needsScan() {
		t.Errorf("got %s, and a scan is needed = %v; want the rest of the window, and a scan", got, x.needsScan())
	}
}

// A scan may bring a key later than the watch has brought its next change.
func TestIndex_KeepsTheNewerVersion(t *testing.T) {
	x := newIndex()
	x.beginScan()
	newer := rank{5, events.Version{2}}
	x.put([]byte("a"), newer)
	x.put([]byte("a"), rank{9, events.Version{1}})
	x.ignore([]byte("a"), events.Version{1}, false)
	if x.first() != nil {
		t.Error("a job is offered before the first scan is complete")
	}

	x.endScan()
	if e := x.first(); e == nil || e.rank != newer {
		t.Errorf("the first job is %+v, want %+v", e, newer)
	}
}
