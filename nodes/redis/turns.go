package redis

import (
	"sync"
	"time"

	"dht/nodes/txn"
)

const (
	// minLosses is how many EXECs in a row a client must lose to get a turn. It has then shown that it retries.
	minLosses = 3
	// turnLength is how long others wait for that client's next attempt.
	turnLength = 50 * time.Millisecond
)

// turns keeps clients that race with WATCH from starving. Without turns, the client with the shortest round trip would
// win every race. That is a client that is connected to the key's coordinator.
//
// A client loses when its EXEC is aborted because a watched key has changed.
//
// The client with the most losses in a row gets a turn at its watched key, during which EXECs with fewer losses wait.
// Turns only delay transactions; the watches alone decide their outcome. The zero value is ready for concurrent use.
type turns struct {
	mu    sync.Mutex
	byKey map[string]*turn
}

// turn is the time in which one client may retry without competition.
type turn struct {
	losses int
	// over is closed when a client with at least so many losses wins, or after turnLength.
	over chan struct{}
}

// await waits for the current turn at key, if that belongs to a client with more losses.
func (t *turns) await(key string, losses int) {
	t.mu.Lock()
	current := t.byKey[key]
	mustWait := current != nil && current.losses > losses
	t.mu.Unlock()
	if mustWait {
		<-current.over
	}
}

// lost starts a turn at key for a client that has lost so many times in a row. If a turn is running, the client takes
// it over if it has more losses, and the turn is not extended.
func (t *turns) lost(key string, losses int) {
	if losses < minLosses {
		return
	}

	t.mu.Lock()
	defer t.mu.Unlock()
	if current := t.byKey[key]; current != nil {
		current.losses = max(current.losses, losses)
		return
	}

	if t.byKey == nil {
		t.byKey = map[string]*turn{}
	}
	started := &turn{losses: losses, over: make(chan struct{})}
	t.byKey[key] = started
	time.AfterFunc(turnLength, func() { t.endIf(key, func(current *turn) bool { return current == started }) })
}

// won ends the turn at key, unless the turn belongs to a client with more losses than the winner.
func (t *turns) won(key string, losses int) {
	t.endIf(key, func(current *turn) bool { return losses >= current.losses })
}

func (t *turns) endIf(key string, matches func(*turn) bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if current := t.byKey[key]; current != nil && matches(current) {
		delete(t.byKey, key)
		close(current.over)
	}
}

// executeInTurn is like [executor.executeAll], but takes turns at the first watched key.
func (x *executor) executeInTurn(calls []call, watched []txn.Watch) error {
	if len(watched) == 0 {
		return x.executeAll(calls, nil)
	}
	turns := &x.server.turns
	key := string(watched[0].Key)
	turns.await(key, x.losses)

	err := x.executeAll(calls, watched)
	switch err {
	case nil:
		turns.won(key, x.losses)
	case errWatchedKeyChanged:
		turns.lost(key, x.losses+1)
	}
	return err
}
