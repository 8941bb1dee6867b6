package access

import (
	"errors"
	"strings"
	"testing"
	"testing/synctest"

	"dht/events"
)

func TestUsers_WaitingLoginIsNotHashedAgain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		// The hash matches no password, so only the cache can admit the login.
		users := NewUsers([]Account{{Name: "bob", Role: Reader, Hash: "invalid"}})
		if err := users.hashing.lock(t.Context(), "10.0.0.5:1"); err != nil {
			t.Fatal(err)
		}

		result := make(chan error)
		go func() {
			_, err := users.Authenticate(t.Context(), "10.0.0.5:2", "bob", "right")
			result <- err
		}()
		synctest.Wait()

		users.mu.Lock()
		users.verified[users.digest("bob", "right")] = users.accounts["bob"]
		users.mu.Unlock()
		users.hashing.unlock()
		if err := <-result; err != nil {
			t.Errorf("a login that another has verified meanwhile: %v", err)
		}
	})
}

func TestNamedPassword(t *testing.T) {
	longest := strings.Repeat("a", 45)
	password, _, err := NewNamedPassword(longest)
	if name, ok := NameIn(password); name != longest || !ok || err != nil {
		t.Errorf("%q names %q, %v; %v", password, name, ok, err)
	}

	_, _, err = NewNamedPassword(longest + "a")
	if !errors.Is(err, events.ErrUsage) || !strings.Contains(err.Error(), "at most 45") {
		t.Errorf("a longer name: got %v, want the limit", err)
	}

	for _, chosen := range []string{"", "wiki", "wiki.SHORT", "wiki.a-long-password-that-somebody-chose"} {
		if name, ok := NameIn(chosen); ok {
			t.Errorf("%q names %q", chosen, name)
		}
	}
}
