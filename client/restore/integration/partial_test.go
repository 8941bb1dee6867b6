package integration_test

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	"dht/client"
	"dht/client/restore"
	"dht/events"
	"dht/nodes/nodetest/needs"
)

// putAll writes 30 keys, and returns the node that has answered for each.
func (f *fixture) putAll(prefix, value string) map[string]string {
	nodes := map[string]string{}
	for i := range 30 {
		key := fmt.Sprint(prefix, i)
		r, err := f.c.Put(f.Context(), []byte(key), []byte(value))
		f.check(nil, err)
		nodes[key] = r.Node
	}
	return nodes
}

// restartLast starts the last node, and waits until all keys can be read.
func (f *fixture) restartLast() {
	f.Nodes[2].Start()
	f.c = f.Client()
	needs.Eventually(f.T, func() error {
		p, err := restore.Prepare(f.Context(), f.Client(), f.checkpoint(), restore.Options{})
		if err != nil {
			return err
		}
		defer p.Close()
		return p.Err()
	})
}

// loseHistory restarts the last node without its history.
func (f *fixture) loseHistory() {
	f.Nodes[2].Stop()
	f.check(nil, os.RemoveAll(filepath.Join(f.config.Nodes[2].Data, "history")))
	f.restartLast()
}

func TestRestore_Gap(t *testing.T) {
	t.Parallel()
	f := start(t, 1)
	owners := f.putAll("changed", "old")
	to := f.checkpoint()
	f.putAll("changed", "new")
	created := f.putAll("created", "new")
	before, want := f.dump(""), f.dump("")
	for key, owner := range owners {
		if owner != "n3" {
			want[key] = "old"
		}
	}
	for key, owner := range created {
		if owner != "n3" {
			delete(want, key)
		}
	}
	f.loseHistory()
	for _, unconfirmed := range []bool{false, true} {
		p := f.prepare(to, restore.Options{Delete: true, Unconfirmed: unconfirmed})
		r, err := p.Apply(t.Context(), nil)
		if !errors.As(err, new(*client.GapError)) {
			t.Fatalf("Apply: %v, want a GapError", err)
		}
		f.expect("", want)
		f.restore(r.Undo, p.UndoOptions(r))
		f.expect("", before)
	}
}

func TestRestore_OwnerDown(t *testing.T) {
	t.Parallel()
	f := start(t, 1)
	owners := f.putAll("k", "old")
	to := f.checkpoint()
	f.putAll("k", "new")
	want := f.dump("")
	for key, owner := range owners {
		if owner != "n3" {
			want[key] = "old"
		}
	}
	f.Nodes[2].Stop()
	f.c = f.Client()
	_, err := f.prepare(to, restore.Options{Delete: true}).Apply(t.Context(), nil)
	if !errors.Is(err, events.ErrOwnerOffline) {
		t.Errorf("Apply: %v, want owner-offline", err)
	}
	f.restartLast()
	f.expect("", want)
}

func TestRestore_Unconfirmed(t *testing.T) {
	t.Parallel()
	f := start(t, 2)
	f.putAll("k", "old")
	old, to := f.dump(""), f.checkpoint()
	f.putAll("k", "new")
	before := f.dump("")
	f.loseHistory()

	p := f.prepare(to, restore.Options{Delete: true})
	if p.Gap == nil || !p.Gap.Uncertain.Unconfirmed || len(p.Steps())+len(p.Uncertain.Keys) != len(old) {
		t.Fatalf("%d steps, %v; want an unconfirmed gap", len(p.Steps()), p.Err())
	}
	for _, s := range p.Steps() {
		if s.Action != restore.Change {
			t.Errorf("the plan would %s %s, want only changes", s.Action, s.Key)
		}
	}
	p = f.prepare(to, restore.Options{Unconfirmed: true})
	r, err := p.Apply(t.Context(), nil)
	f.check(nil, err)
	f.expect("", old)
	f.restore(r.Undo, p.UndoOptions(r))
	f.expect("", before)
}

func TestRestore_DeleteSparesLocks(t *testing.T) {
	t.Parallel()
	f := start(t, 1)
	to := f.checkpoint()
	lock, err := f.c.Lock(t.Context(), []byte("lock"), client.LockOptions{TTL: time.Hour})
	f.check(nil, err)
	want := f.dump("")
	f.put("created", "new")
	f.restore(to, restore.Options{Delete: true})
	f.expect("", want)
	f.check(nil, lock.Unlock(t.Context()))
}

func TestPrepareRevision(t *testing.T) {
	t.Parallel()
	f := start(t, 3)
	key := []byte("k")
	f.put("k", "expired", client.TTL(100*time.Millisecond))
	needs.Until(t, "the value does not expire", func() bool { return len(f.dump("")) == 0 })
	for i := range 17 { // more than the first search reads
		f.put("k", fmt.Sprint(i))
	}
	f.delete("k")
	f.put("k", "last")
	revisions := f.revisions("k")
	if len(revisions) != 20 {
		t.Fatalf("%d revisions, want 20", len(revisions))
	}
	for _, listed := range revisions[1:] {
		revision, err := f.c.Revision(t.Context(), key, listed.Version)
		f.check(nil, err)
		p, err := restore.PrepareRevision(t.Context(), f.c, revision, restore.Options{Expiring: true})
		f.check(nil, err)
		r, err := p.Apply(t.Context(), nil)
		p.Close()
		f.check(nil, err)
		if listed.Deleted {
			f.expect("", nil)
		} else {
			f.expect("", map[string]string{"k": string(listed.Value)})
		}
		f.restore(r.Undo, p.UndoOptions(r))
		f.expect("", map[string]string{"k": "last"})
	}
}
