package txn

import (
	"errors"
	"testing"

	"golang.org/x/sync/semaphore"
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
