package txn

import (
	"errors"
	"testing"

	"golang.org/x/sync/semaphore"

	"dht/events"
	"dht/events/collection"
)

func TestFootprint_SharedByAllClients(t *testing.T) {
	shared := semaphore.NewWeighted(sharedBytes)
	first, second, third := footprint{shared: shared}, footprint{shared: shared}, footprint{shared: shared}
	if err := first.add(maxBytes, maxBytes); err != nil {
		t.Fatalf("the largest transaction: %v", err)
	}
	if err := second.add(0, maxBytes); !errors.Is(err, errNoMemory) {
		t.Errorf("a concurrent large transaction: got %v, want errNoMemory", err)
	}
	if err := third.add(0, freeBytes); err != nil {
		t.Errorf("a concurrent small transaction: %v", err)
	}
	if first.release(); third.add(0, maxBytes/2) != nil {
		t.Errorf("after the first released its memory: %v", third.err)
	}
}

func TestSavepoint_Nested(t *testing.T) {
	v := &View{memory: &footprint{}}
	var a, b entry
	write := func(e *entry) {
		v.savepoint.save(e)
		e.size++
	}

	write(&a)
	outer := v.Savepoint()
	write(&a)
	inner := v.Savepoint()
	write(&a)
	write(&a)
	inner()
	if a.size != 2 {
		t.Errorf("%d writes are left after the inner rollback, want 2", a.size)
	}

	write(&b)
	outer()
	if a.size != 1 || b.size != 0 {
		t.Errorf("%d and %d writes are left after the outer rollback, want 1 and 0", a.size, b.size)
	}
}

// inView runs body as a transaction on the keys a and b.
func (f *fixture) inView(body func(*View)) *script {
	s := f.script("get a, get b")
	s.then = func(v *View) error {
		body(v)
		return nil
	}
	f.run(s)
	return s
}

// A rollback discards the writes and hooks since its savepoint, each time that it is called.
func TestView_Rollback(t *testing.T) {
	inCluster(t, "set", 1, func(t *testing.T, f *fixture) {
		var ran string
		s := f.inView(func(v *View) {
			write := func(command, hook string) {
				submit(v, command)
				_ = v.OnCommit(Hook{Run: func() { ran += hook }})
			}
			write("set a 1", "first ")
			rollback := v.Savepoint()
			write("set a 2", "undone ")
			v.Savepoint()
			write("set b 2", "undone ")
			rollback()
			write("set b 3", "undone ")
			rollback()
			write("add a 10", "last")
		})
		f.wantResult(s, nil)
		f.wantValues("11 -")
		if ran != "first last" {
			t.Errorf("the hooks that have run are %q, want the first and the last", ran)
		}
	})
}

func TestView_Abort(t *testing.T) {
	inCluster(t, "it discards all writes", 1, func(_ *testing.T, f *fixture) {
		s := f.inView(func(v *View) {
			submit(v, "set a 1")
			v.Abort(errBody)
		})
		f.wantResult(s, errBody)
		f.wantValues("- -")
	})

	inCluster(t, "only requests before Resume fail", 1, func(_ *testing.T, f *fixture) {
		s := f.inView(func(v *View) {
			v.Abort(errBody)
			submit(v, "set a 1")
			v.Resume()
			submit(v, "set b 2")
		})
		f.wantResult(s, nil)
		f.wantValues("- 2")
	})
}

func TestView_DetachedHooksDoNotRunAgain(t *testing.T) {
	inCluster(t, "get", 1, func(_ *testing.T, f *fixture) {
		f.wantResult(f.inView(func(v *View) { RunHooks(v.DetachHooks()) }), nil)
	})
}

// A request that names an undeclared key fails, and changes nothing.
func TestView_UndeclaredKey(t *testing.T) {
	for _, command := range []string{"set c 1", "rename a c"} {
		inCluster(t, command, 1, func(t *testing.T, f *fixture) {
			f.plain("set a 1")
			f.inView(func(v *View) {
				if got := submit(v, command); got != string(events.ErrBadRequest) {
					t.Errorf("got %s, want %s", got, events.ErrBadRequest)
				}
			})
			f.wantValues("1 -")
		})
	}
}

// A lazy value is the key's value for later requests and for the commit, until the key is written again.
func TestView_LazyValue(t *testing.T) {
	set := collection.New(collection.Set)
	set.Put(collection.Element{Name: []byte("member")})
	encoded := string(set.Append(nil))

	for _, tt := range []struct{ then, replies, after string }{
		{"", "", encoded + " -"},
		{"get a", encoded, encoded + " -"},
		{"expire a", "ok", encoded + " -"},
		{"rename a b", "ok", "- " + encoded},
		{"set a 1, get a", "ok 1", "1 -"},
		{"del a, get a", "- -", "- -"},
	} {
		inCluster(t, tt.then, 1, func(t *testing.T, f *fixture) {
			f.inView(func(v *View) {
				submit(v, "set a placeholder")
				lazy := set.LazyValue(0)
				if err := v.SetLazyValue([]byte("a"), lazy); err != nil || v.LazyValue([]byte("a")) != lazy {
					t.Errorf("the lazy value was not set: %v", err)
				}
				if got := submit(v, tt.then); got != tt.replies {
					t.Errorf("the replies are %q, want %q", got, tt.replies)
				}
			})
			f.wantValues(tt.after)
		})
	}
}

// An attempt that has exceeded a limit stays failed, because one of its requests was not executed.
func TestFootprint_Limits(t *testing.T) {
	for _, excess := range [][2]int{{maxBytes + 1, 0}, {0, maxBytes + 1}} {
		f := footprint{shared: semaphore.NewWeighted(sharedBytes)}
		if err := f.add(excess[0], excess[1]); !errors.Is(err, events.ErrTooLarge) {
			t.Errorf("add(%v) = %v, want ErrTooLarge", excess, err)
		}
		if err := f.add(-excess[0], -excess[1]); !errors.Is(err, events.ErrTooLarge) {
			t.Errorf("after %v was given back: got %v, want ErrTooLarge", excess, err)
		}
	}
}

// A write that has exceeded the memory limit is missing, so the others must not commit.
func TestView_MemoryLimitEndsTheAttempt(t *testing.T) {
	v := &View{memory: &footprint{}}
	if err := v.memory.add(0, maxBytes+1); err == nil || !errors.Is(v.Err(), err) {
		t.Errorf("the limit reports %v, and the view %v", err, v.Err())
	}
}
