package storetest

import (
	"bytes"
	"cmp"
	"maps"
	"math"
	"slices"
	"strings"
	"sync"
	"time"

	"dht/events"
)

// Memory is an in-memory store: a fake for tests of higher layers, and the reference model for the journal. It is safe
// for concurrent use.
type Memory struct {
	now    func() time.Time
	wake   chan struct{} // holds a token while requests wait, or once it is closed
	writer sync.WaitGroup

	queueMu sync.Mutex // guards waiting and closed
	waiting []request
	closed  bool

	mu      sync.RWMutex // guards what follows
	records map[string]events.Record
	newest  events.Version

	reserved     events.Version
	filled       bool
	watermark    time.Time
	peerVersions map[string]events.Version
	origin       events.Origin
	maps         []events.Cluster
	mapID        events.MapID // the current map
	next         events.Record
}

// request is one queued call.
type request struct {
	do   func() error
	done func(error)
}

// NewMemory returns an empty store; now is [time.Now] outside tests. It must be
// closed.
func NewMemory(now func() time.Time) *Memory {
	m := &Memory{now: now, wake: make(chan struct{}, 1), records: map[string]events.Record{}}
	m.writer.Go(m.write)
	return m
}

// Get returns the record of key.
func (m *Memory) Get(key []byte) (events.Record, error) {
	m.mu.RLock()
	defer m.mu.RUnlock()
	return m.records[string(key)], nil
}

// GetAll is Get of several keys; see [store.Journal.GetAll].
func (m *Memory) GetAll(keys [][]byte, take func(i, size int) bool, each func(i int, r events.Record, err error)) {
	m.mu.RLock()
	defer m.mu.RUnlock()
	for i, key := range keys {
		r := m.records[string(key)]
		if take != nil && r.Known() && !take(i, len(r.Value)) {
			r.Value = nil
		}
		each(i, r, nil)
	}
}

// Apply queues changes; see [store.Journal.Apply].
func (m *Memory) Apply(changes []events.Change, done func(error)) {
	m.queue(func() error { return m.apply(changes) }, done)
}

func (m *Memory) queue(do func() error, done func(error)) {
	if !m.push(request{do, done}) {
		done(events.ErrStopped)
	}
}

// push reports false once the store is closed.
func (m *Memory) push(r request) bool {
	m.queueMu.Lock()
	defer m.queueMu.Unlock()
	if m.closed {
		return false
	}
	m.waiting = append(m.waiting, r)
	m.signal()
	return true
}

// signal wakes the writer. It must be called with queueMu held.
func (m *Memory) signal() {
	select {
	case m.wake <- struct{}{}:
	default:
	}
}

// take removes all queued requests, and reports whether the store is open.
func (m *Memory) take() (batch []request, open bool) {
	m.queueMu.Lock()
	defer m.queueMu.Unlock()
	batch = m.waiting
	m.waiting = nil
	return batch, !m.closed
}

// write executes the queued requests in order, on one goroutine, until the store is closed.
func (m *Memory) write() {
	for open := true; open; {
		<-m.wake
		var batch []request
		batch, open = m.take()
		for _, r := range batch {
			r.done(r.do())
		}
	}
}

// apply makes all of the changes, or none if a key is invalid.
func (m *Memory) apply(changes []events.Change) error {
	for i := range changes {
		if err := events.CheckKey(changes[i].Key); err != nil {
			return err
		}
	}

	decided := map[string]events.Record{} // readers see them all at once
	for _, c := range changes {
		current, ok := decided[string(c.Key)]
		if !ok {
			current, _ = m.Get(c.Key)
		}
		// A blind change promises not to read the value. Hide the value, so that tests expose a Decide that reads it
		// anyway.
		if c.Blind {
			current.Value = nil
		}
		if next, write := c.Decide(current); write {
			decided[string(c.Key)] = stored(c.Key, next)
		}
	}

	m.mu.Lock()
	defer m.mu.Unlock()
	for key, r := range decided {
		m.set(key, r)
	}
	return nil
}

// stored returns r as the store keeps it.
func stored(key []byte, r events.Record) events.Record {
	if !r.Known() {
		return events.Record{}
	}
	if r.Deleted { // a tombstone has neither value nor expiry
		r = events.Record{Version: r.Version, Deleted: true}
	}
	r.Key = bytes.Clone(key)
	r.Value = bytes.Clone(r.Value)
	r.Corrupt = false
	return r
}

// set must be called with mu held.
func (m *Memory) set(key string, r events.Record) {
	if !r.Known() {
		delete(m.records, key)
		return
	}
	m.records[key] = r
	if r.Version.Compare(m.newest) > 0 {
		m.newest = r.Version
	}
}

// List returns live keys; see [store.Journal.List].
func (m *Memory) List(prefix, after []byte, limit int) (keys []events.KeyInfo, more bool, err error) {
	m.mu.RLock()
	defer m.mu.RUnlock()
	now := m.now()
	for _, key := range slices.Sorted(maps.Keys(m.records)) {
		r := m.records[key]
		if !r.Live(now) || !strings.HasPrefix(key, string(prefix)) || key <= string(after) {
			continue
		}
		if len(keys) == limit {
			return keys, true, nil
		}
		size := int64(len(r.Value))
		keys = append(keys, events.KeyInfo{Key: r.Key, Version: r.Writing(), Expires: r.Expires, Bytes: size})
	}
	return keys, false, nil
}

// Search returns live keys; see [store.Journal.Search].
func (m *Memory) Search(prefix, after []byte, limit int, choose func(key []byte) events.Choice) (
	keys []events.KeyInfo, more bool, err error) {
	all, _, err := m.List(prefix, after, math.MaxInt)
	for _, k := range all {
		choice := choose(k.Key)
		if choice == events.EndAtKey || len(keys) == limit {
			return keys, true, err
		}
		if choice == events.ListKey {
			keys = append(keys, k)
		}
	}
	return keys, false, err
}

// ListByHash returns live keys; see [store.Journal.ListByHash].
func (m *Memory) ListByHash(prefix []byte, from uint32, limit int, filter events.Filter) (
	keys []events.KeyInfo, more bool, err error) {
	all, _, err := m.List(prefix, nil, math.MaxInt)
	keys = slices.DeleteFunc(all, func(k events.KeyInfo) bool {
		return events.ScanPlace(k.Key) < from || filter.Match != nil && !filter.Match(k.Key)
	})
	slices.SortStableFunc(keys, func(a, b events.KeyInfo) int { // List has sorted them by key
		return cmp.Compare(events.ScanPlace(a.Key), events.ScanPlace(b.Key))
	})
	keys, more = events.CutScan(keys, limit)
	return keys, more, err
}

// Stats counts the live keys.
func (m *Memory) Stats() (s events.StoreStats) {
	m.mu.RLock()
	defer m.mu.RUnlock()
	now := m.now()
	for key, r := range m.records {
		if r.Live(now) {
			s.Keys++
			if r.Expires != 0 {
				s.Expiring++
			}
			s.Bytes += int64(len(key) + len(r.Value))
		}
	}
	return s
}

// Newest is the newest version ever recorded.
func (m *Memory) Newest() events.Version {
	m.mu.RLock()
	defer m.mu.RUnlock()
	return m.newest
}

// Reserve reserves versions up to v; see [store.Journal.Reserve].
func (m *Memory) Reserve(v events.Version, done func(error)) {
	m.queue(func() error {
		m.mu.Lock()
		defer m.mu.Unlock()
		m.reserved = v
		return nil
	}, done)
}

// Reserved returns the last reservation.
func (m *Memory) Reserved() events.Version {
	m.mu.RLock()
	defer m.mu.RUnlock()
	return m.reserved
}

// SavePeerVersions keeps the peers' newest versions; see [store.Journal.SavePeerVersions].
func (m *Memory) SavePeerVersions(newest map[string]events.Version, done func(error)) {
	m.queue(func() error {
		m.mu.Lock()
		defer m.mu.Unlock()
		m.peerVersions = newest
		return nil
	}, done)
}

// PeerVersions returns the versions last saved.
func (m *Memory) PeerVersions() map[string]events.Version {
	m.mu.RLock()
	defer m.mu.RUnlock()
	return m.peerVersions
}

// ChangeOrigin applies change to the store's origin; see [store.Journal.ChangeOrigin].
func (m *Memory) ChangeOrigin(change func(*events.Origin), done func(error)) {
	m.queue(func() error {
		m.mu.Lock()
		defer m.mu.Unlock()
		change(&m.origin)
		return nil
	}, done)
}

// Origin returns the store's origin.
func (m *Memory) Origin() events.Origin {
	m.mu.RLock()
	defer m.mu.RUnlock()
	return m.origin
}

// IsNew reports whether MarkFilled was not called yet.
func (m *Memory) IsNew() bool {
	m.mu.RLock()
	defer m.mu.RUnlock()
	return !m.filled
}

// MarkFilled records that the store has been refilled.
func (m *Memory) MarkFilled() error {
	done := make(chan error, 1)
	m.queue(func() error {
		m.mu.Lock()
		defer m.mu.Unlock()
		m.filled = true
		return nil
	}, func(err error) { done <- err })
	return <-done
}

// Maps returns the maps last set.
func (m *Memory) Maps() []events.Cluster {
	m.mu.RLock()
	defer m.mu.RUnlock()
	return m.maps
}

// SetMaps keeps cluster maps; see [store.Journal.SetMaps].
func (m *Memory) SetMaps(mapID events.MapID, maps []events.Cluster) error {
	done := make(chan error, 1)
	m.queue(func() error {
		m.mu.Lock()
		defer m.mu.Unlock()
		if m.mapID != mapID {
			m.mapID = mapID
			m.next = events.Record{}
		}
		m.maps = maps
		return nil
	}, func(err error) { done <- err })
	return <-done
}

// UpdatePendingMap decides on the record of the next cluster map; see [store.Journal.UpdatePendingMap].
func (m *Memory) UpdatePendingMap(decide func(events.Record) (events.Record, bool), done func(error)) {
	m.queue(func() error {
		m.mu.Lock()
		defer m.mu.Unlock()
		if next, write := decide(m.next); write {
			next.Value = bytes.Clone(next.Value)
			m.next = next
		}
		return nil
	}, done)
}

// Scan returns everything recorded; see [store.Journal.Scan].
func (m *Memory) Scan(after []byte, limit int) (records []events.Record, more bool, err error) {
	m.mu.RLock()
	defer m.mu.RUnlock()
	for _, key := range slices.Sorted(maps.Keys(m.records)) {
		if key <= string(after) {
			continue
		}
		if len(records) == limit {
			return records, true, nil
		}
		r := m.records[key]
		r.Value = nil
		records = append(records, r)
	}
	return records, false, nil
}

// AdvanceExpiryWatermark notes that values have expired up to t.
func (m *Memory) AdvanceExpiryWatermark(t time.Time, done func(error)) {
	m.mu.Lock()
	if t.After(m.watermark) {
		m.watermark = t
	}
	m.mu.Unlock()
	done(nil)
}

// ExpiryWatermark returns the time up to which values have expired.
func (m *Memory) ExpiryWatermark() time.Time {
	m.mu.RLock()
	defer m.mu.RUnlock()
	return m.watermark
}

// Forget does nothing, because Memory keeps all tombstones.
func (m *Memory) Forget(events.Version) {}

// Close completes the queued changes. Reads still work afterwards.
func (m *Memory) Close() error {
	m.queueMu.Lock()
	m.closed = true
	m.signal()
	m.queueMu.Unlock()
	m.writer.Wait()
	return nil
}
