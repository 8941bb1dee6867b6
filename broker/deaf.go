package broker

import (
	"cmp"
	"context"
	"log/slog"
	"maps"
	"math"
	"runtime"
	"slices"
	"sync"
	"time"

	"github.com/nats-io/nats-server/v2/server"
	"golang.org/x/time/rate"
)

const (
	// So much may wait for one client, and for all together: 128 values of 1 MB that are asked for at once. nats-server
	// has no bound over all clients, and thirty that do not read would cost gigabytes. Below the bound nobody is cut
	// off: the server counts what a client has taken only when a whole write is done, so over a network a client that
	// reads well seems to stand still.
	maxPending = 128 << 20
	// Whoever is cut off holds its memory until its last write fails, so many go at
	// once: else those who are left fill the bound again and again.
	littlePending = 2 << 20
	// After so many looks at which it has taken nothing, a client is among the first to go. Looks are counted, not
	// time, because on a busy machine both come late.
	patience = 2

	// A client that takes nothing for so long is closed, after two of them at most:
	// the first write may have filled the buffers of its socket. The memory of one
	// that is cut off is not free before either, for its write is not interrupted.
	stillFor = 3 * time.Second

	lookOften = 20 * time.Millisecond
	lookMore  = 20 * time.Microsecond // for each client: to look at one takes 1 µs
)

// reader is a client that has something waiting for it.
type reader struct {
	pending int64 // bytes that wait
	taken   int64 // bytes of messages that it has got, less what wraps them
	still   int   // looks in a row at which it had taken nothing
}

// follow notes of readers since when they stand still, given how they were before.
func follow(before, readers map[uint64]reader) {
	for id, r := range readers {
		if was, known := before[id]; known && r.taken <= was.taken {
			r.still = was.still + 1
		}
		readers[id] = r
	}
}

// tooDeaf are the readers to cut off when more than maxPending waits: first those that stand still, then the
// others, and of each kind those with the most pending first.
func tooDeaf(readers map[uint64]reader) (ids []uint64) {
	all := pendingOf(readers)
	if all <= maxPending {
		return nil
	}
	byPending := slices.SortedFunc(maps.Keys(readers), func(a, b uint64) int {
		return cmp.Or(cmp.Compare(readers[b].pending, readers[a].pending), cmp.Compare(a, b))
	})
	cut := func(still bool, downTo int64) {
		for _, id := range byPending {
			r := readers[id]
			if all > downTo && still == (r.still >= patience) {
				ids = append(ids, id)
				all -= r.pending
			}
		}
	}
	cut(true, littlePending)
	cut(false, maxPending)
	return ids
}

func pendingOf(readers map[uint64]reader) (all int64) {
	for _, r := range readers {
		all += r.pending
	}
	return all
}

// watcher holds what waits for all clients together under its bound, and looks for joined servers that hang.
type watcher struct {
	broker    *Broker
	log       *slog.Logger
	pollEvery time.Duration // while little waits
	collected chan struct{} // holds a token when garbage was collected
	stop      context.CancelFunc
	wait      sync.WaitGroup
	readers   map[uint64]reader // at the last look

	logging rate.Sometimes
	cutOff  int // clients since the last warning

	alive    func(server string) bool // see [Options.Alive]
	heard    map[uint64]heard         // by route
	listened time.Time                // when that was
	large    bool                     // it has had more than maxHastyRoutes
	hasty    bool                     // whether routes are given up soon
}

func watch(b *Broker, pollEvery time.Duration, alive func(string) bool) *watcher {
	ctx, stop := context.WithCancel(context.Background())
	w := &watcher{broker: b, log: b.log.log, pollEvery: cmp.Or(pollEvery, time.Second), collected: make(chan struct{}, 1),
		logging: rate.Sometimes{Interval: time.Minute}, stop: stop, alive: alive}
	w.hearCollections(ctx)
	w.wait.Go(func() { w.run(ctx) })
	return w
}

func (w *watcher) close() {
	w.stop()
	w.wait.Wait()
}

// run looks seldom while little waits, as the clock strikes: the node on this server wakes then, too. A thousand
// megabytes may come together in between, but not without a collection of garbage.
func (w *watcher) run(ctx context.Context) {
	for {
		gap := lookOften + lookMore*time.Duration(w.broker.server.NumClients())
		looked := time.Now()
		next, collected := max(gap, w.pollEvery-looked.Sub(looked.Truncate(w.pollEvery))), w.collected
		if pendingOf(w.readers) > littlePending {
			next, collected = gap, nil
		}
		select {
		case <-ctx.Done():
			return
		case <-time.After(next):
		case <-collected:
			if !sleep(ctx, gap-time.Since(looked)) {
				return
			}
		}
		now := time.Now()
		w.look(now)
		w.listen(now)
	}
}

func sleep(ctx context.Context, d time.Duration) bool {
	select {
	case <-ctx.Done():
		return false
	case <-time.After(d):
		return true
	}
}

func (w *watcher) look(now time.Time) {
	readers := readersOf(w.broker.server)
	follow(w.readers, readers)
	for _, id := range tooDeaf(readers) {
		if err := w.broker.server.DisconnectClientByID(id); err == nil { // else it has gone by itself
			w.cutOff++
		}
		delete(readers, id)
	}
	w.readers = readers
	if w.cutOff > 0 {
		w.logging.Do(func() {
			w.log.Warn("disconnecting slow clients: too much output is pending",
				"clients", w.cutOff, "most_bytes", maxPending)
			w.cutOff = 0
		})
	}
}

// readersOf are the clients with a socket that have something waiting for them.
// Those within the process, such as the node itself, have no port.
func readersOf(s *server.Server) map[uint64]reader {
	list, err := s.Connz(&server.ConnzOptions{Sort: server.ByPending, Limit: math.MaxInt})
	if err != nil { // only options can be wrong
		return nil
	}
	readers := map[uint64]reader{}
	for _, c := range list.Conns {
		if c.Pending == 0 {
			break
		}
		if c.Port != 0 {
			pending := int64(c.Pending)
			readers[c.Cid] = reader{pending: pending, taken: c.OutBytes - pending}
		}
	}
	return readers
}

// hearCollections leaves a token after each collection of garbage until ctx ends:
// the runtime has no other word for it than the end of an object that nobody holds.
func (w *watcher) hearCollections(ctx context.Context) {
	type unheld struct{ _ *byte } // a small one without a pointer may live on
	runtime.AddCleanup(new(unheld), func(w *watcher) {
		if ctx.Err() != nil {
			return
		}
		select {
		case w.collected <- struct{}{}:
		default:
		}
		w.hearCollections(ctx)
	}, w)
}
