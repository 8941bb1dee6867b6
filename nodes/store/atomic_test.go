package store_test

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"dht/events"
	"dht/nodes/store"
	"dht/nodes/store/storetest"
)

// transaction returns atomic writes of one value to the keys 0 to n-1.
func transaction(h *storetest.Harness, n int, value string) (changes []events.Change) {
	for i := range n {
		c := storetest.Write(events.Record{Key: fmt.Append(nil, i), Value: []byte(value), Version: h.Clock.Next()})
		c.Atomic = true
		changes = append(changes, c)
	}
	return changes
}

func (m *model) transact(n int, value string) {
	m.t.Helper()
	if err := m.Apply(transaction(m.Harness, n, value)...); err != nil {
		m.t.Fatal(err)
	}
}

// commonValue returns the value that the keys 0 to n-1 must share.
func (m *model) commonValue(n int) string {
	m.t.Helper()
	var values []string
	for i := range n {
		r, err := m.journal.Get(fmt.Append(nil, i))
		if err != nil {
			m.t.Fatal(err)
		}
		values = append(values, string(r.Value))
	}
	if values = slices.Compact(values); len(values) != 1 {
		m.t.Fatalf("half a transaction: %.20q", values)
	}
	return values[0]
}

// restartOn closes the journal, and opens the one on d.
func (m *model) restartOn(d *storetest.Disk) {
	m.t.Helper()
	_ = m.journal.Close()
	m.disk = d
	m.open()
}

// twoTransactions returns the disk of a killed process that wrote "old" and "new" to three keys, the lines of its
// segment, and the offset of the second transaction.
func twoTransactions(t *testing.T) (m *model, killed *storetest.Disk, lines []byte, second int) {
	m = newModelOn(t, storetest.NewDisk(), 1<<20)
	content := func() []byte { return bytes.TrimRight(m.disk.Content(firstSegment), "\r") }
	m.transact(3, "old")
	second = len(content())
	m.transact(3, "new")
	return m, m.disk.Killed(), content(), second
}

// A transaction that is cut off at any byte is absent, also after further writes and another crash.
func TestAtomic_Cut(t *testing.T) {
	m, killed, lines, second := twoTransactions(t)
	for size := second; size <= len(lines); size++ {
		d := killed.Killed()
		d.SetContent(firstSegment, lines[:size])
		want := "old"
		if size >= len(lines)-1 { // only the newline is missing
			want = "new"
		}
		for range 2 {
			m.restartOn(d)
			if got := m.commonValue(3); got != want || m.journal.Damage() != nil {
				t.Fatalf("cut at %d of %d: %q, want %q; damage %q", size, len(lines), got, want, m.journal.Damage())
			}
			m.Put("later", "v")
			d = m.disk.Killed()
		}
	}
}

// A power failure may keep any subset of a transaction's sectors, but never leaves half a transaction.
func TestAtomic_PowerLoss(t *testing.T) {
	for seed := range uint64(200) {
		m := newModelOn(t, storetest.NewDisk(), 1<<20)
		m.transact(8, "old")
		lost := false
		m.disk.SetFault(func(s storetest.Step) error {
			if lost = lost || s.Op == "sync"; lost {
				return storetest.ErrPower
			}
			return nil
		})
		if err := m.Apply(transaction(m.Harness, 8, strings.Repeat("new", 30))...); err == nil {
			t.Fatal("acknowledged without a sync")
		}
		m.restartOn(m.disk.PowerLost(rand.New(rand.NewPCG(seed, 1))))
		m.commonValue(8)
	}
}

// A transaction is loaded intact even if it is longer than what a start reads at once.
func TestAtomic_Large(t *testing.T) {
	m := newModelOn(t, storetest.NewDisk(), 16<<20)
	var want []events.Record
	var changes []events.Change
	for i := range 500 { // values that are short enough to be cached
		r := events.Record{Key: fmt.Append(nil, i), Value: fmt.Appendf(nil, "%03000d", i), Version: m.Clock.Next()}
		c := storetest.Write(r)
		c.Atomic = true
		want = append(want, r)
		changes = append(changes, c)
	}
	must(m.Apply(changes...))

	m.restartOn(m.disk.Killed())
	for _, r := range want {
		m.Want(r)
	}
}

// Damage to the last line of an acknowledged transaction is reported. It does not silently undo the transaction.
func TestAtomic_DamagedEnd(t *testing.T) {
	m, killed, lines, _ := twoTransactions(t)
	lines[len(lines)-30] ^= 1
	killed.SetContent(firstSegment, lines)
	if r, err := store.Repair("data", store.Options{FS: killed}); err != nil || len(r.Damage) != 1 {
		t.Fatalf("repair: %+v, %v", r, err)
	}
	m.restartOn(killed)
	if got := m.commonValue(3); got != "new" {
		t.Errorf("after the repair: got %q, want new", got)
	}
}

// A repair of earlier damage does not complete a transaction that was cut off.
func TestAtomic_Repair(t *testing.T) {
	m, killed, lines, second := twoTransactions(t)
	lines[5] ^= 1
	killed.SetContent(firstSegment, lines[:second+(len(lines)-second)/2])
	if _, err := store.Repair("data", store.Options{FS: killed}); err != nil {
		t.Fatal(err)
	}
	m.restartOn(killed)
	if got := m.commonValue(3); got != "old" {
		t.Errorf("after the repair: got %q, want old", got)
	}
}

// A reader that has seen the first write of a transaction sees the last one too.
func TestAtomic_Readers(t *testing.T) {
	const keys = 3000
	j := open(t, "data", store.Options{FS: storetest.NewDisk()})
	h := storetest.NewHarness(t, j)
	var done atomic.Bool
	var reader sync.WaitGroup
	defer reader.Wait()
	defer done.Store(true)
	reader.Go(func() {
		for !done.Load() {
			first, _ := j.Get([]byte("0"))
			last, _ := j.Get(fmt.Append(nil, keys-1))
			if string(last.Value) < string(first.Value) {
				t.Errorf("the first key is at %q, the last still at %q", first.Value, last.Value)
				return
			}
		}
	})
	for round := range 10 {
		if err := h.Apply(transaction(h, keys, fmt.Sprint(round))...); err != nil {
			t.Fatal(err)
		}
	}
}
