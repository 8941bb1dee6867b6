package integration_test

import (
	"errors"
	"testing"
	"time"

	"dht/client"
	"dht/client/restore"
	"dht/events"
)

func TestOverwrite_KeysInUse(t *testing.T) {
	t.Parallel()
	f := start(t, 3)
	f.put("counter", "1000")
	f.put("session", "old", client.TTL(time.Hour))
	want, to := f.dump(""), f.checkpoint()
	use := func(value string) {
		for _, key := range []string{"counter", "session", "created", "gone"} {
			f.put(key, value)
		}
	}

	use("1")
	p := f.prepare(to, restore.Options{Delete: true, Expiring: true})
	use("2")
	r, err := p.Apply(t.Context(), nil)
	if len(r.Conflicts) != 4 {
		t.Fatalf("Apply = %+v, %v; want four conflicts", r, err)
	}

	f.put("other", "theirs")
	want["other"] = "theirs"
	p = f.prepare(to, p.OverwriteOptions(r.Conflicts))
	use("3")
	f.delete("gone")
	f.delete("session")
	before := f.dump("")
	r, err = p.Apply(t.Context(), nil)
	f.check(nil, err)
	f.expect("", want)

	f.restore(r.Undo, p.UndoOptions(r))
	f.expect("", before)
	f.restore(to, p.ResumeOptions())
	f.expect("", before)
}

func TestOverwrite_Refusals(t *testing.T) {
	t.Parallel()
	f := start(t, 1)
	keys, now := [][]byte{[]byte("k")}, f.checkpoint()

	for _, o := range []restore.Options{
		{},
		{Prefix: keys[0]},
		{Keys: keys, UnchangedSince: now},
		{Keys: keys, RestoredTo: now},
		{Keys: keys, RestoredVersion: events.Version{1}},
		{Keys: keys, Only: []restore.Action{restore.Change}},
	} {
		o.Overwrite = true
		if _, err := restore.Prepare(t.Context(), f.c, now, o); !errors.Is(err, events.ErrBadRequest) {
			t.Errorf("Prepare(%+v): %v, want bad-request", o, err)
		}
	}
}

// With an author, Overwrite reverts that author's keys to the values that it replaced, and touches no other key.
func TestOverwrite_Author(t *testing.T) {
	t.Parallel()
	f := start(t, 3)
	for _, key := range []string{"changed", "deleted", "bystander"} {
		f.put(key, "old")
	}

	mistake := client.WithOperation(t.Context(), "test")
	for _, key := range []string{"changed", "deleted", "created"} {
		f.mustWrite(mistake, key, "wrong")
	}
	f.put("changed", "theirs")
	f.put("created", "theirs")
	f.put("bystander", "theirs")
	f.delete("deleted")

	op := f.findCommand(mistake)
	o := restore.OperationOptions(*op)
	o.Keys = append(o.Keys, []byte("bystander"))
	o.Overwrite = true
	f.restore(op.RestoreTo, o)
	f.expect("", map[string]string{"changed": "old", "deleted": "old", "bystander": "theirs"})
}
