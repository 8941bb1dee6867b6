package integration_test

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"dht/client"
	"dht/client/dhttest"
	"dht/client/restore"
	"dht/configs"
	"dht/events"
)

// A write whose condition fails counts as done only if the key is exactly as an earlier attempt would have left it.
func TestApply_Again(t *testing.T) {
	t.Parallel()
	f := &fixture{T: t, Cluster: dhttest.NewCluster(t, 1, func(c *configs.Config) { c.History = time.Hour })}
	f.c = f.Client()
	for _, key := range []string{"deleted", "expiring", "kept"} {
		f.put(key, "")
	}
	to := f.checkpoint()
	for _, key := range []string{"deleted", "expiring", "kept", "new", "returned"} {
		f.put(key, "new")
	}

	p := f.prepare(to, restore.Options{Delete: true})
	f.check(p.Apply(t.Context(), nil))
	f.delete("deleted")
	f.put("expiring", "", client.TTL(time.Hour))
	f.put("returned", "")

	r, err := p.Apply(t.Context(), nil)
	conflicts := fmt.Sprintf("%s", r.Conflicts)
	if !errors.Is(err, events.ErrConditionFailed) || r.Restored != 2 || conflicts != "[deleted expiring returned]" {
		t.Errorf("%d keys are restored, and the conflicts are %s: %v", r.Restored, conflicts, err)
	}

	// A write that is refused fails the restore.
	p.Steps()[0].Key = make([]byte, events.MaxKey+1)
	if _, err := p.Apply(t.Context(), nil); !errors.Is(err, events.ErrBadRequest) {
		t.Errorf("with a key that is too long: got %v, want ErrBadRequest", err)
	}
}
