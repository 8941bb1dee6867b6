package settings_test

import (
	"slices"
	"testing"
	"time"

	"dht/nodes/settings"
)

func TestStore_RevokedNodes(t *testing.T) {
	s, err := settings.Restore(settings.Saved{}, time.Now)
	if err != nil {
		t.Fatal(err)
	}
	s.AddKey("mac", "mac-key", false)
	s.AddKey("pi", "old-key", false)
	if err := s.RevokeKey("pi", "old-key"); err != nil {
		t.Fatal(err)
	}
	if got := s.RevokedNodes(); !slices.Equal(got, []string{"pi"}) {
		t.Errorf("got %q, want pi", got)
	}
	s.AddKey("pi", "new-key", false)
	if got := s.RevokedNodes(); len(got) > 0 {
		t.Errorf("got %q after pi was invited again, want none", got)
	}
}

func TestStore_RevokedKeyBelongsToNoNode(t *testing.T) {
	s := storeAt(1)
	s.AddKey("mac", "mac-key", false)
	s.AddKey("pi", "pi-key", false)
	if err := s.RevokeKey("pi", "pi-key"); err != nil {
		t.Fatal(err)
	}

	for id, want := range map[string]string{"mac-key": "mac", "pi-key": "", "unknown": ""} {
		if got := s.KeyOwner(id); got != want {
			t.Errorf("KeyOwner(%s) = %q, want %q", id, got, want)
		}
	}
	if got := s.Superseded().Keys; !slices.Equal(got, []string{"pi-key"}) {
		t.Errorf("clients are told to distrust %q, want pi-key", got)
	}
}

func TestStore_SupersedeAddress(t *testing.T) {
	const old = "10.0.0.5:7401"
	for successor, want := range map[string]bool{"10.0.0.6:7401": true, old: false} {
		s := storeAt(1)
		if err := s.Set(settings.NodePrefix+"pi", settings.Node{TCP: old}); err != nil {
			t.Fatal(err)
		}
		s.SupersedeAddress("pi", successor)
		if got := s.Superseded().HasAddress("pi", old); got != want {
			t.Errorf("with a successor at %s, the old address is superseded: %t", successor, got)
		}
	}
}
