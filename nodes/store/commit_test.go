package store_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"dht/events"
	"dht/nodes/store"
	"dht/nodes/store/segment"
	"dht/nodes/store/storetest"
)

// holdWriter keeps the writer busy until release is called, so that the requests in between are committed together.
func holdWriter(j *store.Journal) (release func()) {
	held, released := make(chan struct{}), make(chan struct{})
	j.Apply(nil, func(error) {
		close(held)
		<-released
	})
	<-held
	return func() { close(released) }
}

// together commits requests in one round, and returns their results. Each must be answered once, and in order. It must
// be called in a synctest bubble.
func together(t *testing.T, j *store.Journal, requests ...[]events.Change) (results []error) {
	t.Helper()
	release := holdWriter(j)
	for i, changes := range requests {
		j.Apply(changes, func(err error) {
			if i != len(results) {
				t.Errorf("answer %d is that of request %d", len(results), i)
			}
			results = append(results, err)
		})
	}
	release()
	synctest.Wait()
	if len(results) != len(requests) {
		t.Fatalf("got %d answers to %d requests", len(results), len(requests))
	}
	return results
}

// serial draws random requests, and knows what they would see and leave if each were committed by itself.
type serial struct {
	*storetest.Harness
	rand    *rand.Rand
	records map[string]events.Record
}

const serialKeys, serialMaxValue = 6, 20

// request returns up to four changes, and the error that they must get.
func (s *serial) request() (changes []events.Change, want error) {
	if s.rand.IntN(20) == 0 {
		valid := storetest.Write(events.Record{Key: []byte("0"), Version: s.Clock.Next()})
		return []events.Change{valid, storetest.Write(events.Record{Version: s.Clock.Next()})}, events.ErrBadRequest
	}

	records := maps.Clone(s.records)
	for range s.rand.IntN(5) {
		key := fmt.Sprint(s.rand.IntN(serialKeys))
		current := records[key]
		next := s.record(key)
		write, blind := s.rand.IntN(5) > 0, s.rand.IntN(2) == 0
		decide := func(got events.Record) (events.Record, bool) {
			if blind {
				got.Value = current.Value
			}
			if !storetest.Same(got, current) {
				s.T.Errorf("a change of %s sees %v, want %v", key, got, current)
			}
			return next, write
		}
		changes = append(changes, events.Change{Key: []byte(key), Blind: blind, Decide: decide})

		switch {
		case !write:
		case len(next.Value) > serialMaxValue:
			want = events.ErrTooLarge
		case next.Known():
			records[key] = next
		default:
			delete(records, key)
		}
	}
	if want == nil {
		s.records = records
	}
	return changes, want
}

func (s *serial) record(key string) events.Record {
	r := events.Record{Key: []byte(key), Version: s.Clock.Next()}
	switch s.rand.IntN(8) {
	case 0, 1:
		r.Version = events.Version{}
	case 2:
		r.Deleted = true
	case 3:
		r.Value = make([]byte, serialMaxValue+1)
	default:
		r.Value = fmt.Appendf(nil, "%0*d", serialMaxValue, s.rand.Uint32())
	}
	return r
}

func (s *serial) check() {
	s.T.Helper()
	for i := range serialKeys {
		if r, ok := s.records[fmt.Sprint(i)]; ok {
			s.Want(r)
		} else {
			s.WantUnknown(fmt.Sprint(i))
		}
	}
}

// Requests that share a batch behave as if each were committed by itself. A change sees all earlier writes and drops,
// and nothing of a refused request.
func TestCommit_BatchIsSerial(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := storetest.NewDisk()
		s := serial{storetest.NewHarness(t, nil), rand.New(rand.NewPCG(1, 1)), map[string]events.Record{}}
		for start := range 30 {
			j := open(t, "data", store.Options{FS: d, MaxValue: serialMaxValue, Memory: int64(start % 2)})
			s.Store = j
			s.check()

			for _, n := range []int{1, 3, 60, 3} {
				requests, want := make([][]events.Change, n), make([]error, n)
				for i := range requests {
					requests[i], want[i] = s.request()
				}
				if got := together(t, j, requests...); !slices.EqualFunc(got, want, errors.Is) {
					t.Fatalf("got %v, want %v", got, want)
				}
				s.check()
			}
			d = d.PowerLost(s.rand)
		}
	})
}

// scriptedLog is a log in memory whose calls fail on demand. Its fields may be used while the journal is idle.
type scriptedLog struct {
	store.Log // the methods that are never called

	beginErr  error
	appendErr func(batch []store.Entry) error
	noteErr   error
	restErr   error
	records   []events.Record
	probes    int
}

func openScripted(t *testing.T) (*scriptedLog, *store.Journal, *storetest.Harness) {
	l := &scriptedLog{}
	j := store.New("scripted", l, store.Options{Owner: owner, Memory: 1})
	must(j.Open(t.Context()))
	t.Cleanup(func() { j.Close() })
	return l, j, storetest.NewHarness(t, j)
}

func (l *scriptedLog) Owner(context.Context) (store.Ownership, error) { return store.Ownership{}, nil }
func (l *scriptedLog) Note(context.Context, store.Ownership) error    { return l.noteErr }
func (l *scriptedLog) Begin(context.Context) error                    { return l.beginErr }
func (l *scriptedLog) Full() error                                    { return nil }
func (l *scriptedLog) Rest() error                                    { return l.restErr }
func (l *scriptedLog) Current() error                                 { return nil }
func (l *scriptedLog) Finish()                                        {}
func (l *scriptedLog) Close() error                                   { return nil }

func (l *scriptedLog) Load(_ context.Context, j *store.Journal) error {
	j.Loaded()
	return nil
}

func (l *scriptedLog) Probe(context.Context) error {
	l.probes++
	return nil
}

func (l *scriptedLog) Append(_ context.Context, batch []store.Entry) error {
	if l.appendErr != nil {
		if err := l.appendErr(batch); err != nil {
			return err
		}
	}
	for i := range batch {
		batch[i].At = segment.Place{File: 1, Off: uint32(len(l.records)), Size: 1}
		l.records = append(l.records, batch[i].Record)
	}
	return nil
}

func (l *scriptedLog) Read(_ []byte, at segment.Place) (events.Record, error) {
	if !l.records[at.Off].Known() {
		return events.Record{}, syscall.EIO
	}
	return l.records[at.Off], nil
}

func writing(h *storetest.Harness, key string, value []byte) []events.Change {
	return []events.Change{storetest.Write(events.Record{Key: []byte(key), Value: value, Version: h.Clock.Next()})}
}

func reading(key string) []events.Change {
	return []events.Change{{Key: []byte(key), Decide: func(r events.Record) (events.Record, bool) { return r, false }}}
}

type logFailure struct {
	name        string
	err, want   error
	stops, ends bool // writes stop for good; the process must exit
}

// If the log fails, so does every request of the batch, including one that has only read a write of it. Nothing of the
// batch is visible. The error says whether it may have been stored, and whether a later write can succeed.
func TestCommit_LogFails(t *testing.T) {
	for _, c := range []logFailure{
		{name: "full", err: syscall.ENOSPC, want: events.ErrReadOnly},
		{name: "busy", err: syscall.EMFILE, want: events.ErrBusy},
		{name: "gone", err: store.ErrGone, want: events.ErrStopped, stops: true},
		{name: "broken", err: syscall.EIO, want: events.ErrStopped, stops: true, ends: true},
		{name: "no answer", err: events.ErrUnknown, want: events.ErrUnknown, stops: true, ends: true},
	} {
		for _, call := range []string{"Begin", "Append"} {
			t.Run(c.name+" in "+call, func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) { c.check(t, call) })
			})
		}
	}
}

func (c logFailure) check(t *testing.T, call string) {
	l, j, h := openScripted(t)
	old := h.Put("k", "old")
	if call == "Begin" {
		l.beginErr = c.err
	} else {
		l.appendErr = func([]store.Entry) error { return c.err }
	}

	for i, err := range together(t, j, writing(h, "k", []byte("new")), reading("k"), writing(h, "other", nil)) {
		// A failed Begin has already stopped the journal for the request that holds the writer.
		want := c.want
		if call == "Begin" && c.stops {
			want = events.ErrStopped
		}
		for _, verdict := range []error{events.ErrReadOnly, events.ErrBusy, events.ErrStopped} {
			if !errors.Is(err, want) || verdict != want && errors.Is(err, verdict) {
				t.Fatalf("request %d: got %v, want only %v", i, err, want)
			}
		}
	}
	h.Want(old)
	h.WantUnknown("other")
	select {
	case <-j.Failed():
		if !c.ends {
			t.Error("the process is told to exit, although it can still serve reads")
		}
	default:
		if c.ends {
			t.Error("the process is not told to exit")
		}
	}

	l.beginErr = nil
	l.appendErr = nil
	if err := h.Apply(writing(h, "later", nil)...); c.stops != (err != nil) {
		t.Fatalf("a write after the log has recovered: %v", err)
	}
	if c.stops && len(l.records) > 1 {
		t.Errorf("a stopped journal has appended %v", l.records[1:])
	}
	if !c.stops && !storetest.Same(seenBy(h, "k", false), old) {
		t.Error("a later change sees the refused write")
	}
	h.Want(old)
}

// A sync that fails while the journal is idle is as final as that of a write.
func TestCommit_IdleSyncFails(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l, _, h := openScripted(t)
		l.restErr = segment.Durable(syscall.EIO)
		h.Put("k", "v")
		time.Sleep(time.Minute)
		if err := h.Apply(writing(h, "later", nil)...); !errors.Is(err, events.ErrStopped) {
			t.Errorf("got %v, want %v", err, events.ErrStopped)
		}
	})
}

func TestProbe_FailedDisk(t *testing.T) {
	for _, tt := range []struct {
		err       error
		keepReads bool
		want      error // of a later write
		exits     bool
	}{
		{nil, true, nil, false},
		{syscall.EIO, true, events.ErrReadOnly, false},
		{syscall.EIO, false, events.ErrStopped, true},
		{store.ErrGone, true, events.ErrStopped, false},
		{events.ErrUnknown, true, events.ErrStopped, true},
		{events.ErrBusy, true, nil, false},
	} {
		l, j, h := openScripted(t)
		l.noteErr = tt.err
		j.Probe(tt.keepReads)
		l.noteErr = nil

		exits := false
		select {
		case <-j.Failed():
			exits = true
		default:
		}
		if err := h.Apply(writing(h, "k", nil)...); !errors.Is(err, tt.want) || exits != tt.exits {
			t.Errorf("%+v: a write gets %v, and the node exits: %t", tt, err, exits)
		}
	}
}

// A probe for space is a write, so it must not touch a log that the process no longer owns.
func TestCommit_NoProbeOfALostLog(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l, j, h := openScripted(t)
		l.appendErr = func([]store.Entry) error {
			l.beginErr = store.ErrGone
			return syscall.ENOSPC
		}
		if err := h.Apply(writing(h, "k", nil)...); !errors.Is(err, events.ErrReadOnly) {
			t.Fatalf("got %v, want %v", err, events.ErrReadOnly)
		}
		time.Sleep(time.Minute)
		if err := j.Close(); !errors.Is(err, store.ErrGone) || l.probes > 0 {
			t.Errorf("got %v after %d probes, want %v after none", err, l.probes, store.ErrGone)
		}
	})
}

// A change sees an earlier write of its batch as it will be stored: a tombstone has no value or expiry time, and a
// record that replaces a corrupt one is intact.
func TestCommit_SeesStoredForm(t *testing.T) {
	_, _, h := openScripted(t)
	key, value, version := []byte("k"), []byte("v"), h.Clock.Next()
	for _, c := range []struct{ written, want events.Record }{
		{events.Record{Value: value, Expires: 1, Deleted: true}, events.Record{Deleted: true}},
		{events.Record{Value: value, Corrupt: true}, events.Record{Value: value}},
	} {
		c.written.Key, c.written.Version = key, version
		c.want.Key, c.want.Version = key, version
		look := events.Change{Key: key, Decide: func(r events.Record) (events.Record, bool) {
			if !storetest.Same(r, c.want) || r.Corrupt {
				t.Errorf("got %+v, want %+v", r, c.want)
			}
			return r, false
		}}
		must(h.Apply(storetest.Write(c.written), look))
	}
}

// A change whose current value cannot be read fails with its whole request. It must not take the key for absent.
func TestCommit_UnreadableValue(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l, j, h := openScripted(t)
		h.Put("k", "v")
		l.records[0] = events.Record{}
		refused := slices.Concat(writing(h, "before", nil), reading("k"), writing(h, "after", nil))
		got := together(t, j, refused, writing(h, "other", nil))
		if !errors.Is(got[0], syscall.EIO) || got[1] != nil || h.Keys("") != "k other" {
			t.Errorf("got %v and the keys %q, want EIO, nil, and the keys k and other", got, h.Keys(""))
		}
	})
}

// Requests that exceed one batch are each written once and in order, and get the result of their own batch.
func TestCommit_SeveralBatches(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l, j, h := openScripted(t)
		batches := 0
		l.appendErr = func([]store.Entry) error {
			batches++
			if batches == 2 {
				return syscall.EMFILE
			}
			return nil
		}
		value := bytes.Repeat([]byte("v"), events.MaxValue)
		requests := make([][]events.Change, 40<<20/len(value))
		for i := range requests {
			requests[i] = writing(h, fmt.Sprint(i), value)
		}

		var acknowledged, stored []string
		for i, err := range together(t, j, requests...) {
			if err == nil {
				acknowledged = append(acknowledged, fmt.Sprint(i))
			}
		}
		for _, r := range l.records {
			stored = append(stored, string(r.Key))
		}
		if batches < 3 || !slices.Equal(acknowledged, stored) || j.Stats().Keys != len(stored) {
			t.Errorf("%d batches have stored %v, and acknowledged %v", batches, stored, acknowledged)
		}
	})
}

// Close completes the requests that are queued, and later ones are refused at once.
func TestCommit_Close(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l, j, h := openScripted(t)
		var results []error
		collect := func(err error) { results = append(results, err) }
		release := holdWriter(j)
		j.Apply(writing(h, "queued", nil), collect)
		go j.Close()
		synctest.Wait()
		j.Apply(writing(h, "late", nil), collect)
		release()
		mustClose(t, j)
		if !slices.Equal(results, []error{events.ErrStopped, nil}) || len(l.records) != 1 {
			t.Errorf("got %v and the records %v, want ErrStopped, nil, and the queued record", results, l.records)
		}
	})
}
