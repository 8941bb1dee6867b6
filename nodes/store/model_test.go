package store_test

import (
	"bytes"
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"slices"
	"syscall"
	"testing"
	"time"

	"dht/events"
	"dht/nodes/nodetest/needs"
	"dht/nodes/store"
	"dht/nodes/store/storetest"
)

var seed = flag.Uint64("seed", uint64(time.Now().UnixNano()), "of the randomised tests")

// model tracks what a journal must contain. A key has more than one acceptable record only if writes to it were
// unacknowledged at a crash.
type model struct {
	*storetest.Harness
	t        testing.TB
	rand     *rand.Rand
	disk     *storetest.Disk
	options  store.Options
	journal  *store.Journal
	expected map[string][]events.Record
	newest   events.Version // the newest acknowledged version
	metadata []metadata     // the acceptable states
}

// metadata is the state that a journal keeps besides its records.
type metadata struct {
	reserved events.Version
	filled   bool
}

func metadataOf(j *store.Journal) metadata { return metadata{j.Reserved(), !j.IsNew()} }

func newModel(t testing.TB, seed uint64) *model {
	m := &model{t: t, rand: rand.New(rand.NewPCG(seed, 0)), disk: storetest.NewDisk(), expected: map[string][]events.Record{},
		metadata: make([]metadata, 1)}
	m.Harness = storetest.NewHarness(t, nil)
	m.options = store.Options{Owner: owner, Now: m.Now, Sealed: 2048, KeepDeleted: time.Minute}
	m.options.SpareSpace = seed%3 == 0
	if seed%2 == 1 {
		m.options.Memory = 3000 // only some values are cached
	}
	m.open()
	t.Cleanup(func() { m.journal.Close() })
	return m
}

// newModelOn returns a model whose journal is on d, with segments of at most sealed bytes.
func newModelOn(t testing.TB, d *storetest.Disk, sealed int64) *model {
	t.Helper()
	m := newModel(t, 2)
	if err := m.journal.Close(); err != nil {
		t.Fatal(err)
	}
	m.disk, m.options.Sealed = d, sealed
	m.open()
	return m
}

func (m *model) open() {
	m.t.Helper()
	m.options.FS = m.disk
	j, err := store.Open("data", m.options)
	if err != nil {
		m.t.Fatal(err)
	}
	m.journal, m.Store = j, j
}

func (m *model) key() string { return fmt.Sprintf("key-%d", m.rand.IntN(50)) }

// record returns a random record to write.
func (m *model) record() events.Record {
	r := events.Record{Key: []byte(m.key()), Version: m.Clock.Next()}
	switch m.rand.IntN(10) {
	case 0, 1:
		r.Deleted = true
	case 2:
		r.Version = events.Version{} // drop
	case 3:
		r.Expires = m.Now().Add(time.Duration(m.rand.IntN(2000)) * time.Millisecond).UnixMilli()
		fallthrough
	default:
		r.Value = bytes.Repeat([]byte{byte(m.rand.IntN(256))}, m.rand.IntN(60))
		if m.rand.IntN(4) == 0 {
			r = r.Under(m.Clock.Next())
		}
	}
	return r
}

// writeMetadata reserves a version, or marks the journal as filled.
func (m *model) writeMetadata() {
	last := m.metadata[len(m.metadata)-1]
	var err error
	if m.rand.IntN(20) == 0 {
		last.filled = true
		err = m.journal.MarkFilled()
	} else {
		last.reserved = m.Clock.Next()
		err = m.Reserve(last.reserved)
	}
	switch {
	case err == nil:
		m.metadata = []metadata{last}
	case errors.Is(err, events.ErrStopped):
		m.metadata = append(m.metadata, last)
	case !errors.Is(err, events.ErrReadOnly) && !errors.Is(err, events.ErrBusy):
		m.t.Fatalf("writing metadata: %v", err)
	}
}

// write queues n records at once and waits for their results.
func (m *model) write(n int) {
	if m.rand.IntN(8) == 0 {
		m.writeMetadata()
	}
	type result struct {
		record events.Record
		err    error
	}
	results := make(chan result, n)
	for range n {
		r := m.record()
		m.journal.Apply([]events.Change{storetest.Write(r)}, func(err error) { results <- result{r, err} })
	}
	for range n {
		a := <-results
		key := string(a.record.Key)
		switch {
		case a.err == nil:
			m.expected[key] = []events.Record{a.record}
			if a.record.Version.Compare(m.newest) > 0 {
				m.newest = a.record.Version
			}
		case errors.Is(a.err, events.ErrReadOnly), errors.Is(a.err, events.ErrBusy): // certainly not written
		case errors.Is(a.err, events.ErrStopped):
			m.expected[key] = append(m.acceptable(key), a.record)
		default:
			m.t.Fatalf("apply: %v", a.err)
		}
	}
}

// acceptable returns the records that key may have.
func (m *model) acceptable(key string) []events.Record {
	if expected, ok := m.expected[key]; ok {
		return expected
	}
	return []events.Record{{}}
}

// check compares every key, the listing and the counts.
func (m *model) check() {
	m.t.Helper()
	var listing []string
	var stats events.StoreStats
	for key := range m.expected {
		got, err := m.journal.Get([]byte(key))
		if err != nil {
			m.t.Fatalf("get %s: %v", key, err)
		}
		if !slices.ContainsFunc(m.acceptable(key), func(r events.Record) bool { return m.matches(got, r) }) {
			m.t.Fatalf("get %s: got %v, want one of %v", key, got, m.acceptable(key))
		}
		m.expected[key] = []events.Record{got}
		if got.Live(m.Now()) {
			listing = append(listing, key)
			stats.Keys++
			if got.Expires != 0 {
				stats.Expiring++
			}
			stats.Bytes += int64(len(key) + len(got.Value))
		}
	}
	if got := metadataOf(m.journal); !slices.Contains(m.metadata, got) {
		m.t.Fatalf("got metadata %v, want one of %v", got, m.metadata)
	} else {
		m.metadata = []metadata{got}
	}
	slices.Sort(listing)
	keys, _, err := m.journal.List(nil, nil, 1000)
	if got := storetest.KeyText(keys); got != storetest.KeyText(infos(listing)) || err != nil {
		m.t.Fatalf("got keys %q, %v, want %q", got, err, listing)
	}
	if got := m.journal.Stats(); got != stats {
		m.t.Fatalf("got stats %v, want %v", got, stats)
	}
	if m.journal.Newest().Compare(m.newest) < 0 {
		m.t.Fatalf("Newest() = %v, but %v was acknowledged", m.journal.Newest(), m.newest)
	}
}

func infos(keys []string) (infos []events.KeyInfo) {
	for _, key := range keys {
		infos = append(infos, events.KeyInfo{Key: []byte(key)})
	}
	return infos
}

// matches reports whether got is a valid result of writing expected. An expired record may have become a tombstone, and
// a tombstone may have been removed.
func (m *model) matches(got, expected events.Record) bool {
	if !expected.Known() || !expected.Live(m.Now()) {
		tombstone := events.Record{Key: expected.Key, Version: expected.Version, Deleted: true}
		return !got.Known() || storetest.Same(got, expected) || storetest.Same(got, tombstone)
	}
	return storetest.Same(got, expected)
}

// crash simulates a kill or a power loss, chosen at random. The caller reopens the journal.
func (m *model) crash() {
	next := m.disk.Killed
	if m.rand.IntN(2) == 0 {
		next = func() *storetest.Disk { return m.disk.PowerLost(m.rand) }
	}
	disk := next()
	m.journal.Close()
	m.disk = disk
}

// crashLater cuts the power after a few more steps, in the middle of writes.
func (m *model) crashLater() {
	last := m.disk.Steps() + m.rand.IntN(40)
	m.disk.SetFault(func(s storetest.Step) error {
		if s.N > last {
			return storetest.ErrPower
		}
		return nil
	})
	for m.journal.Err() == nil {
		m.write(1 + m.rand.IntN(8))
	}
	m.crash()
}

// crashOnStart cuts the power while the journal is opening.
func (m *model) crashOnStart() {
	last := m.rand.IntN(6)
	m.disk.SetFault(func(s storetest.Step) error {
		if s.N > last {
			return storetest.ErrPower
		}
		return nil
	})
	m.options.FS = m.disk
	if j, err := store.Open("data", m.options); err == nil {
		m.journal = j
	}
	m.crash()
}

// fill writes to a full disk, and then frees space or crashes.
func (m *model) fill() {
	m.disk.SetFreeSpace(int64(m.rand.IntN(3000)))
	if m.rand.IntN(2) == 0 { // like a file system on which even overwriting needs space
		m.disk.SetFreeSpace(-1)
		full := rand.New(rand.NewPCG(m.rand.Uint64(), 0))
		m.disk.SetFault(func(s storetest.Step) error {
			if s.Op == "write" && full.IntN(2) == 0 {
				return syscall.ENOSPC
			}
			return nil
		})
	}
	for range 20 {
		m.write(1 + m.rand.IntN(4))
	}
	m.check()
	if m.rand.IntN(2) == 0 {
		m.disk.SetFreeSpace(-1)
		m.disk.SetFault(nil)
	} else {
		m.crash()
		m.open()
		m.check()
	}
}

// TestModel compares the journal with a map through random operations, restarts, crashes, full disks and merges. Repeat
// a failing run with -seed.
func TestModel(t *testing.T) {
	if testing.Short() {
		t.Skip("takes long")
	}
	for _, seed := range []uint64{*seed, *seed + 1} { // with and without a bound on memory
		t.Run(fmt.Sprint("seed=", seed), func(t *testing.T) { testModel(t, seed) })
	}
}

func testModel(t *testing.T, seed uint64) {
	m := newModel(t, seed)
	for step := range needs.Many(50_000) {
		switch n := m.rand.IntN(2000); {
		case n == 0:
			m.crash()
			m.open()
			m.check()
		case n == 1:
			m.crashLater()
			if m.rand.IntN(2) == 0 {
				m.crashOnStart()
			}
			m.open()
			m.check()
		case n == 2:
			if err := m.journal.Close(); err != nil {
				t.Fatal(err)
			}
			m.open()
			m.check()
		case n == 3:
			m.fill()
		case n == 4:
			m.journal.Forget(events.LastAt(m.Now().Add(-time.Second)))
		case n < 20:
			m.Advance(time.Duration(m.rand.IntN(5000)) * time.Millisecond)
		case n < 60:
			m.check()
		case n < 1000:
			key := m.key()
			if got, err := m.journal.Get([]byte(key)); err != nil || !m.matches(got, m.acceptable(key)[0]) {
				t.Fatalf("step %d: get %s: got %v, %v, want %v", step, key, got, err, m.acceptable(key))
			}
		default:
			m.write(1)
		}
	}
	m.check()
}
