package pubsub

import (
	"log/slog"
	"runtime"
	"slices"
	"testing"
	"weak"
)

// Clients that read a key that never changes, and then disconnect, do not accumulate as its readers.
func TestTracking_ForgetsReadersThatHaveLeft(t *testing.T) {
	var all tracking
	stays, key := new(tracker), []byte("k")
	all.add(stays)
	all.recordRead(stays, key)
	var last *tracker
	for range 100 {
		last = new(tracker)
		all.add(last)
		all.recordRead(last, key)
		all.remove(last)
	}
	if readers := all.readers["k"]; !slices.Equal(readers, []*tracker{stays, last}) {
		t.Errorf("the key has %d readers, want the one that stays and the last one", len(readers))
	}
}

// The reads of a client that has left are dropped only when their keys change. They must not keep its session in memory.
func TestTracking_ReleasesSessions(t *testing.T) {
	r := NewRegistry(new(lossyBus), slog.New(slog.DiscardHandler))
	track := func(push func([]byte)) *Subscriber {
		sub := r.NewSubscriber(3, push, func() {})
		if err := sub.Track(nil); err != nil {
			t.Fatal(err)
		}
		return sub
	}
	defer track(func([]byte) {}).Untrack()

	session := new([1024]byte)
	kept := weak.Make(session)
	func(session *[1024]byte) {
		sub := track(func(text []byte) { copy(session[:], text) })
		sub.Read([]byte("first"))
		sub.ForgetAll()
		sub.Read([]byte("second"))
		sub.Untrack()
	}(session)

	runtime.GC()
	if kept.Value() != nil {
		t.Error("the session is still in memory")
	}
}
