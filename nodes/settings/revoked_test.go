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
