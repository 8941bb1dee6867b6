package integration_test

import (
	"fmt"
	"testing"
	"time"

	"dht/client"
	"dht/client/restore"
	"dht/events"
	"dht/nodes/nodetest/needs"
)

// awaitExpiry waits until no key has the prefix.
func (f *fixture) awaitExpiry(prefix string) {
	f.Helper()
	needs.Until(f, "the values do not expire", func() bool { return len(f.dump(prefix)) == 0 })
}

// A TTL that was set by mistake is often noticed only when the values are gone.
func TestUndo_OfATTLThatHasElapsed(t *testing.T) {
	if testing.Short() {
		t.Skip("starts a cluster")
	}
	for name, commands := range map[string]string{
		"single commands": "PEXPIRE k/kept 1500, SET k/replaced x PX 1500, SET k/late x PX 1",
		"a transaction":   "MULTI, PEXPIRE k/kept 1500, SET k/replaced x PX 1500, SET k/late x PX 1, EXEC",
	} {
		t.Run(name, func(t *testing.T) {
			inEachLayout(t, func(f *fixture) {
				f.setUp("k/kept k/replaced k/late")
				want := f.dump("")

				f.redis(commands)
				f.awaitExpiry("k/")

				op := f.operationOn("k/replaced", client.RecentOptions{Expiring: true})
				f.undoWith(op, func(o *restore.Options) { o.Expiring = true })
				f.expect("", want)
			})
		})
	}
}

func TestUndo_OfATTLSparesLaterWrites(t *testing.T) {
	if testing.Short() {
		t.Skip("starts a cluster")
	}
	inEachLayout(t, func(f *fixture) {
		f.setUp("k/expired k/deleted k/rewritten")
		command := client.WithOperation(f.Context(), "mistake")
		for _, key := range []string{"k/expired", "k/deleted", "k/rewritten"} {
			f.check(f.c.Put(command, []byte(key), []byte("x"), client.TTL(10*time.Second)))
		}

		f.delete("k/deleted")
		f.put("k/rewritten", "theirs", client.TTL(time.Second))
		f.awaitExpiry("k/")

		op := f.operationOn("k/expired", client.RecentOptions{Expiring: true})
		p := f.prepareUndo(op, func(o *restore.Options) { o.Expiring = true })
		if got, want := fmt.Sprintf("%s", p.SparedFor), "map[written-later:[k/deleted k/rewritten]]"; got != want {
			f.Errorf("SparedFor = %s, want %s", got, want)
		}
		f.check(p.Apply(client.WithOperation(f.Context(), events.KindUndo), nil))
		f.expect("", map[string]string{"k/expired": "100"})
	})
}

func TestUndoOptions_RestoredValueHasExpired(t *testing.T) {
	t.Parallel()
	f := start(t, 3)
	f.put("k", "temporary", client.TTL(8*time.Second))
	to := f.checkpoint()
	f.put("k", "permanent")

	p := f.prepare(to, restore.Options{Expiring: true})
	r, err := p.Apply(f.Context(), nil)
	f.check(nil, err)
	if p.Expired > 0 {
		t.Skip("the machine is so slow that the value has expired before the restore")
	}
	f.awaitExpiry("k")

	f.restore(r.Undo, p.UndoOptions(r))
	f.expect("", map[string]string{"k": "permanent"})
}
