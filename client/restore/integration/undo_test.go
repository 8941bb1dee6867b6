package integration_test

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"testing"

	"dht/client"
	"dht/client/restore"
)

func TestUndo_SparesOtherWrites(t *testing.T) {
	t.Parallel()
	for _, copies := range []int{1, 3} {
		t.Run(fmt.Sprint(copies), func(t *testing.T) {
			t.Parallel()
			testUndoSparesOtherWrites(start(t, copies))
		})
	}
}

// The undo of an operation that was seen in part restores that part, and fails. Its own writes are all known.
func TestUndo_OfAnIncompleteOperation(t *testing.T) {
	t.Parallel()
	missing := errors.New("the phone has not answered")
	if got := restore.OperationOptions(client.Operation{Incomplete: missing}).Incomplete; got != missing {
		t.Errorf("the options for an operation have %v, want %v", got, missing)
	}
	if got := restore.BurstOptions(client.Burst{Incomplete: missing}).Incomplete; got != missing {
		t.Errorf("the options for a burst have %v, want %v", got, missing)
	}

	f := start(t, 1)
	f.put("k", "old")
	to := f.checkpoint()
	f.delete("k")

	p := f.prepare(to, restore.Options{Incomplete: missing})
	if !errors.Is(p.Err(), missing) {
		t.Errorf("the plan has the error %v, want %v", p.Err(), missing)
	}
	r, _ := p.Apply(f.Context(), nil)
	if got, err := f.c.Get(f.Context(), []byte("k")); err != nil || string(got.Value) != "old" {
		t.Errorf("got %q and %v, want the old value", got.Value, err)
	}
	if err := p.UndoOptions(r).Incomplete; err != nil {
		t.Errorf("the undo of the plan is incomplete: %v", err)
	}
}

func testUndoSparesOtherWrites(f *fixture) {
	for _, key := range []string{"recreated", "changed", "conflict", "same value", "during", "after", "removed"} {
		f.put(key, "old")
	}
	to := f.checkpoint()
	f.delete("recreated")
	for _, key := range []string{"changed", "conflict", "same value", "deleted", "deleted twice", "removed"} {
		f.put(key, "new")
	}
	p := f.prepare(to, restore.Options{Delete: true})
	f.put("conflict", "first")
	r, err := p.Apply(f.Context(), sync.OnceFunc(func() {
		for _, key := range []string{"conflict", "during", "created during"} {
			f.put(key, "theirs")
		}
	}))
	if len(r.Conflicts) != 1 {
		f.Fatalf("Apply = %+v, %v; want one conflict", r, err)
	}
	for _, key := range []string{"after", "created after", "deleted twice"} {
		f.put(key, "theirs")
	}
	f.put("same value", "old")
	f.delete("deleted twice")
	f.delete("removed")

	want := f.dump("")
	delete(want, "recreated")
	want["changed"] = "new"
	want["deleted"] = "new"

	reasons := fmt.Sprintf("%s", f.prepare(r.Undo, p.UndoOptions(r)).SparedFor)
	const wantReasons = "map[not-as-restored:[conflict during created during] " +
		"written-later:[after deleted twice removed same value created after]]"
	if reasons != wantReasons {
		f.Errorf("SparedFor = %s, want %s", reasons, wantReasons)
	}

	f.restore(r.Undo, p.UndoOptions(r))
	f.expect("", want)
}

func TestResume_SparesOtherWrites(t *testing.T) {
	t.Parallel()
	f := start(t, 1)
	long := string(make([]byte, 200_000)) // fills a batch
	for _, key := range []string{"a", "b", "c", "conflict"} {
		f.put(key, long)
	}
	to := f.checkpoint()
	for key := range f.dump("") {
		f.delete(key)
	}
	p := f.prepare(to, restore.Options{Delete: true})
	f.put("conflict", "theirs")
	ctx, interrupt := context.WithCancel(t.Context())
	r, err := p.Apply(ctx, interrupt)
	if !errors.Is(err, context.Canceled) || r.Restored != 1 {
		t.Fatalf("Apply = %+v, %v; want cancellation after one key", r, err)
	}
	f.put("b", "theirs")
	f.put("created", "theirs")

	f.restore(to, p.ResumeOptions())
	want := map[string]string{"a": long, "b": "theirs", "c": long, "conflict": "theirs", "created": "theirs"}
	f.expect("", want)

	f.restore(r.Undo, p.UndoOptions(r))
	delete(want, "a")
	f.expect("", want)
}

func TestUnchangedSince_SparesDeletedKey(t *testing.T) {
	t.Parallel()
	f := start(t, 3)
	f.put("deleted before", "old")
	f.put("deleted since", "old")
	to := f.checkpoint()

	f.delete("deleted before")
	since := f.checkpoint()
	f.delete("deleted since")

	f.restore(to, restore.Options{UnchangedSince: since})
	f.expect("", map[string]string{"deleted before": "old"})
}

// Without the state at RestoredTo, an undo cannot tell the writes of the restore from those of others.
func TestUndo_ReportsUnknownRestoredState(t *testing.T) {
	t.Parallel()
	f := start(t, 1)
	owners := f.putAll("k", "restored")
	restoredTo := f.checkpoint()
	f.loseHistory()

	f.putAll("k", "before")
	undo := f.checkpoint()
	f.putAll("k", "restored")

	p := f.prepare(undo, restore.Options{RestoredTo: restoredTo})
	if p.Uncertain == nil || len(p.Spared) > 0 {
		t.Fatalf("the plan spares %q and reports %v; want only uncertain keys", p.Spared, p.Err())
	}
	if _, err := p.Apply(t.Context(), nil); err == nil || !errors.Is(p.Uncertain.Cause, restore.ErrRestoredTo) {
		t.Errorf("Apply: %v, want an error whose cause is ErrRestoredTo", err)
	}

	want := map[string]string{}
	for key := range owners {
		want[key] = "before"
	}
	for _, key := range p.Uncertain.Keys {
		want[string(key)] = "restored"
		if owner := owners[string(key)]; owner != "n3" {
			t.Errorf("%s is uncertain, although %s has its history", key, owner)
		}
	}
	f.expect("", want)
}
