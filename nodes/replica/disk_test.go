package replica_test

import (
	"bytes"
	"errors"
	"slices"
	"testing"
	"time"

	"dht/events"
	"dht/events/cutoff"
	"dht/nodes/placement"
	"dht/nodes/replica"
	"dht/nodes/store/storetest"
)

var errDisk = errors.New("input/output error")

// faultyDisk is a store that can stall, fail and lose records. It completes writes on the caller's goroutine.
type faultyDisk struct {
	*storetest.Memory
	stalled bool     // writes wait in queue
	queue   []func() // completed before the next write that is not stalled

	damaged                                string // the key whose record is unreadable
	scanErr, reserveErr, voteErr, writeErr error

	afterList func()
	afterRead func() // called for each record of GetAll
	purgeUpTo events.Version
}

// enqueue runs write after those that are waiting, unless the disk is stalled.
func (d *faultyDisk) enqueue(err error, write func(done func(error)), done func(error)) {
	d.queue = append(d.queue, func() {
		if err == nil {
			result := make(chan error, 1)
			write(func(err error) { result <- err })
			err = <-result
		}
		done(err)
	})
	if !d.stalled {
		d.resume()
	}
}

func (d *faultyDisk) resume() {
	d.stalled = false
	for len(d.queue) > 0 {
		next := d.queue[0]
		d.queue = d.queue[1:]
		next()
	}
}

func (d *faultyDisk) Apply(changes []events.Change, done func(error)) {
	var lent [][]byte
	changes = slices.Clone(changes)
	for i, c := range changes {
		changes[i].Decide = func(current events.Record) (events.Record, bool) {
			if string(c.Key) == d.damaged {
				current = events.Record{Version: current.Version, Deleted: true, Corrupt: true}
			}
			current.Value = bytes.Clone(current.Value)
			lent = append(lent, current.Value)
			return c.Decide(current)
		}
	}

	d.enqueue(d.writeErr, func(done func(error)) { d.Memory.Apply(changes, done) }, func(err error) {
		for _, value := range lent {
			clear(value) // it may be in a buffer that is reused
		}
		done(err)
	})
}

func (d *faultyDisk) Reserve(v events.Version, done func(error)) {
	d.enqueue(d.reserveErr, func(done func(error)) { d.Memory.Reserve(v, done) }, done)
}

func (d *faultyDisk) UpdatePendingMap(decide func(events.Record) (events.Record, bool), done func(error)) {
	d.enqueue(d.voteErr, func(done func(error)) { d.Memory.UpdatePendingMap(decide, done) }, done)
}

func (d *faultyDisk) SetMaps(m events.MapID, maps []events.Cluster) error {
	if d.writeErr != nil {
		return d.writeErr
	}
	return d.Memory.SetMaps(m, maps)
}

func (d *faultyDisk) GetAll(keys [][]byte, want func(i, size int) bool, each func(int, events.Record, error)) {
	d.Memory.GetAll(keys, want, func(i int, r events.Record, err error) {
		if string(keys[i]) == d.damaged {
			r, err = events.Record{}, events.ErrCorrupt
		}
		r.Key = nil // the caller knows the key, and must not rely on it here
		each(i, r, err)
		if d.afterRead != nil {
			d.afterRead()
		}
	})
}

func (d *faultyDisk) Scan(after []byte, limit int) ([]events.Record, bool, error) {
	if d.scanErr != nil {
		return nil, false, d.scanErr
	}
	return d.Memory.Scan(after, limit)
}

func (d *faultyDisk) List(prefix, after []byte, limit int) ([]events.KeyInfo, bool, error) {
	if d.afterList != nil {
		defer d.afterList()
	}
	return d.Memory.List(prefix, after, limit)
}

func (d *faultyDisk) Forget(v events.Version) { d.purgeUpTo = v }

// diskFixture is the node linux on a faultyDisk.
type diskFixture struct {
	*fixture
	disk *faultyDisk
}

// newDiskFixture returns a node that serves at once.
func newDiskFixture(t *testing.T, c events.Cluster) *diskFixture {
	t.Helper()
	b := &diskFixture{fixture: newStoppedFixture(t)}
	b.must(b.store.MarkFilled())
	b.boot(c)
	return b
}

// boot starts a new process on the store.
func (b *diskFixture) boot(c events.Cluster) {
	b.t.Helper()
	now := func() time.Time { return b.now }
	b.disk = &faultyDisk{Memory: b.store}
	n, err := replica.New(replica.Options{
		Map:     b.parse(c),
		Name:    "linux",
		Store:   b.disk,
		Clock:   events.NewClock(now),
		Cutoffs: cutoff.NewSimulated(now, func() time.Duration { return 0 }, 1),
	})
	b.must(err)
	b.Node = n
}

// crash restarts the node with a wall clock that has gone back.
func (b *diskFixture) crash() {
	b.t.Helper()
	b.now = b.now.Add(-time.Hour)
	b.boot(b.Map().Cluster())
}

// sendStalled sends a request whose write stays in the queue of the disk. The result is set once it is answered.
func (b *diskFixture) sendStalled(op events.Op, r events.Request) *events.Answer {
	a := new(events.Answer)
	b.disk.stalled = true
	b.Do(op, []events.Request{r}, func(answers []events.Answer) { *a = answers[0] })
	b.disk.stalled = false
	return a
}

func (b *fixture) must(err error) {
	b.t.Helper()
	if err != nil {
		b.t.Fatal(err)
	}
}

func (b *fixture) parse(c events.Cluster) *placement.Map {
	b.t.Helper()
	m, err := placement.New(c)
	b.must(err)
	return m
}

// stored returns the record of a key, as the store has it.
func (b *fixture) stored(k string) events.Record {
	b.t.Helper()
	r, err := b.store.Get([]byte(k))
	b.must(err)
	return r
}

// wantValue fails unless the store has the value for the key.
func (b *fixture) wantValue(k, want string) {
	b.t.Helper()
	if r := b.stored(k); !r.Live(b.now) || string(r.Value) != want {
		b.t.Errorf("%s has the record %+v, want the value %q", k, r, want)
	}
}

// dht status counts on a node that reports good health, even if the node is not ready.
func TestInfo_DiskFailsWhileTheReportIsMade(t *testing.T) {
	b := newDiskFixture(t, cluster(1, 1))
	var diskErr error
	n, err := replica.New(replica.Options{Map: b.Map(), Name: "linux", Store: b.store,
		Clock:      events.NewClock(func() time.Time { return b.now }),
		CheckStore: func() error { return diskErr },
		Health: func() error {
			diskErr = events.ErrReadOnly
			return diskErr
		},
	})
	b.must(err)

	if info := n.Info(); info.Unready == "" || info.Health != events.HealthBadDisk {
		t.Errorf("Unready = %q with the health %q, want a reason and %q", info.Unready, info.Health, events.HealthBadDisk)
	}
}
