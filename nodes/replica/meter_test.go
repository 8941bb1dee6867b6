package replica

import (
	"slices"
	"testing"
	"time"

	"dht/events"
	"dht/nodes/placement"
)

// nopStore is a store that finds nothing and completes every change at once.
type nopStore struct{ Store }

func (nopStore) Apply(changes []events.Change, done func(error)) {
	for _, c := range changes {
		c.Decide(events.Record{})
	}
	done(nil)
}

func (nopStore) GetAll(keys [][]byte, _ func(i, size int) bool, each func(int, events.Record, error)) {
	for i := range keys {
		each(i, events.Record{}, nil)
	}
}

func (nopStore) Scan([]byte, int) ([]events.Record, bool, error) { return nil, false, nil }
func (nopStore) Forget(events.Version)                           {}
func (nopStore) Stats() events.StoreStats                        { return events.StoreStats{} }
func (nopStore) Newest() events.Version                          { return events.Version{} }
func (nopStore) PeerVersions() map[string]events.Version         { return nil }
func (nopStore) Origin() events.Origin                           { return events.Origin{} }
func (nopStore) Reserved() events.Version                        { return events.Version{} }
func (nopStore) ExpiryWatermark() time.Time                      { return time.Time{} }
func (nopStore) IsNew() bool                                     { return false }
func (nopStore) Maps() []events.Cluster                          { return nil }
func (nopStore) SetMaps(events.MapID, []events.Cluster) error    { return nil }

// singleNode returns the only node of a cluster, on a nopStore.
func singleNode(tb testing.TB, o Options) *Node {
	tb.Helper()
	m, err := placement.New(events.Cluster{Name: "one", Epoch: 1, Copies: 1,
		Nodes: []events.Member{{Name: "linux", Rule: "otherwise"}}})
	if err != nil {
		tb.Fatal(err)
	}
	o.Map, o.Name, o.Store = m, "linux", nopStore{}
	n, err := New(o)
	if err != nil {
		tb.Fatal(err)
	}
	return n
}

// BenchmarkMeter compares the cost of timing and counting a put with that of the whole put, excluding disk and network.
func BenchmarkMeter(b *testing.B) {
	n := singleNode(b, Options{Clock: events.NewClock(time.Now)})
	reqs := []events.Request{{Key: []byte("key:000000123456"), Value: make([]byte, 100)}}
	b.Run("put", func(b *testing.B) {
		b.ReportAllocs()
		for b.Loop() {
			n.Do(events.OpPut, reqs, func([]events.Answer) {})
		}
	})
	answers := []events.Answer{n.current.Load().answer(events.StatusStored)}
	b.Run("meter", func(b *testing.B) {
		b.ReportAllocs()
		for b.Loop() {
			n.RecordAnswers(events.OpPut, reqs, answers, n.Clock.Now())
		}
	})
}

func TestMeter_CountsEveryPut(t *testing.T) {
	now := time.UnixMilli(1_790_000_000_000)
	n := singleNode(t, Options{Clock: events.NewClock(func() time.Time {
		now = now.Add(time.Millisecond)
		return now
	})})
	const puts = 100
	for range puts {
		n.Do(events.OpPut, []events.Request{{Key: []byte("lamp")}, {Key: nil}}, func([]events.Answer) {})
	}
	load := n.meter.load()
	if r := load.Requests[events.OpPut]; r[events.StatusStored] != puts || r[events.StatusError] != puts {
		t.Errorf("got counts %v, want 100 stored and 100 errors", r)
	}
	if h := load.Took[events.OpPut]; h.Count() != 2*puts || h.Quantile(0.5) < time.Millisecond ||
		h.Quantile(0.5) > 20*time.Millisecond {
		t.Errorf("got histogram %v with median %v, want 200 samples and a median of 1 to 20ms", h, h.Quantile(0.5))
	}
}

// Pings between nodes must not appear as client reads in metrics or in a monitor.
func TestMeter_ExcludesPings(t *testing.T) {
	var observed []string
	n := singleNode(t, Options{Clock: events.NewClock(time.Now),
		Observe: func(_ events.Op, reqs []events.Request, _ []events.Answer, _ time.Duration) {
			for i := range reqs {
				observed = append(observed, string(reqs[i].Key))
			}
		},
	})
	answered := 0
	for _, gets := range [][]events.Request{{Ping()}, {{Key: []byte("lamp")}, Ping(), {Key: []byte(pingKey)}}} {
		n.Do(events.OpGet, gets, func(answers []events.Answer) { answered += len(answers) })
	}
	if counted := n.meter.load().Took[events.OpGet].Count(); answered != 4 || counted != 2 {
		t.Errorf("%d gets are answered and %d counted, want 4 and 2", answered, counted)
	}
	if want := []string{"lamp", pingKey}; !slices.Equal(observed, want) {
		t.Errorf("observed %q, want %q", observed, want)
	}
}
