package lease_test

import (
	"context"
	"errors"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"dht/client/internal/lease"
	"dht/events"
)

// register is a key with conditional writes. Its value never expires by itself.
type register struct {
	mu      sync.Mutex
	value   []byte
	version events.Version // zero while the key is absent
	writes  byte
	// reply, if set, is called after a put has been applied, and returns the put's error.
	reply func() error
}

func (r *register) set(value []byte) events.Version {
	r.writes++
	r.value = value
	r.version = events.Version{r.writes}
	return r.version
}

// takeOver plays another process that has taken the lock after its expiry.
func (r *register) takeOver() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.set([]byte("rival"))
}

func (r *register) get(context.Context) ([]byte, events.Version, bool, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.version.IsZero() {
		return nil, r.version, false, events.ErrNotFound
	}
	return r.value, r.version, true, nil
}

func (r *register) put(ctx context.Context, value []byte, ifVersion events.Version) (events.Version, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if err := ctx.Err(); err != nil {
		return events.Version{}, err
	}
	if ifVersion != r.version {
		return events.Version{}, lease.ErrChanged
	}

	version := r.set(value)
	if r.reply != nil {
		return version, r.reply()
	}
	return version, nil
}

func (r *register) delete(_ context.Context, ifVersion events.Version) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	if ifVersion != r.version {
		return lease.ErrChanged
	}
	r.value = nil
	r.version = events.Version{}
	return nil
}

// acquire takes the lock with a TTL of 10 s, without waiting for it. ahead is added to the holder's clock.
func (r *register) acquire(t *testing.T, ahead func() time.Duration) (*lease.Lease, error) {
	start := time.Now()
	return lease.Acquire(t.Context(), lease.Key{Get: r.get, Put: r.put, Delete: r.delete}, lease.Options{
		TTL:     10 * time.Second,
		Elapsed: func() time.Duration { return time.Since(start) + ahead() },
	})
}

func awake() time.Duration { return 0 }

func (r *register) mustAcquire(t *testing.T, ahead func() time.Duration) *lease.Lease {
	t.Helper()
	l, err := r.acquire(t, ahead)
	if err != nil {
		t.Fatal(err)
	}
	return l
}

func TestLease_HasOneHolder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var r register
		first := r.mustAcquire(t, awake)
		go first.KeepAlive(t.Context())

		time.Sleep(time.Minute)
		if _, err := r.acquire(t, awake); !errors.Is(err, events.ErrConditionFailed) || first.Context().Err() != nil {
			t.Fatalf("a second process gets %v, and the holder %v", err, first.Context().Err())
		}

		if err := first.Release(t.Context()); err != nil || first.Context().Err() == nil {
			t.Fatalf("Release() = %v, and the context has %v", err, first.Context().Err())
		}
		if second := r.mustAcquire(t, awake); second.Token.Compare(first.Token) <= 0 {
			t.Errorf("the token %v follows %v, want a higher one", second.Token, first.Token)
		}
	})
}

func TestLease_ReleaseSparesTheNextHolder(t *testing.T) {
	var r register
	l := r.mustAcquire(t, awake)
	r.takeOver()
	if err := l.Release(t.Context()); err != nil || string(r.value) != "rival" {
		t.Errorf("Release() = %v, and the key has %q; want the rival's value", err, r.value)
	}
}

func TestAcquire_SettlesAnUnknownWrite(t *testing.T) {
	var r register
	r.reply = func() error {
		r.reply = nil
		return events.ErrUnknown
	}
	if l := r.mustAcquire(t, awake); l.Token != r.version {
		t.Errorf("the token is %v, and the key has the version %v", l.Token, r.version)
	}
}

// By the time of such a reply, the key may have expired, and another process may hold the lock.
func TestAcquire_RefusesALateReply(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := register{reply: func() error {
			time.Sleep(10 * time.Second)
			return nil
		}}
		if _, err := r.acquire(t, awake); !errors.Is(err, events.ErrUnreachable) || r.value != nil {
			t.Errorf("got %v, and the key has %q; want ErrUnreachable and no key", err, r.value)
		}
	})
}

// A machine that wakes has skipped time that its timers have not counted.
func TestLease_DoneAfterSleep(t *testing.T) {
	var slept time.Duration
	ctx := new(register).mustAcquire(t, func() time.Duration { return slept }).Context()
	slept = time.Minute
	select {
	case <-ctx.Done():
	default:
		t.Error("the holder goes on after the sleep")
	}
}

// A configuration dump leaves locks out, and must keep every other key.
func TestIsLock(t *testing.T) {
	var r register
	r.mustAcquire(t, awake)
	if !lease.IsLock(r.value, 1) || lease.IsLock(r.value, 0) || lease.IsLock([]byte("a session"), 1) {
		t.Error("want only a holder's value with a TTL to count as a lock")
	}
}
