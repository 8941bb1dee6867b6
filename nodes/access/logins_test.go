package access

import (
	"errors"
	"testing"
	"testing/synctest"

	"dht/events"
)

// newAccount returns a reader with a generated password.
func newAccount(t *testing.T, name string) (_ Account, password string) {
	t.Helper()
	password, hash, err := NewPassword()
	if err != nil {
		t.Fatal(err)
	}
	return Account{Name: name, Role: Reader, Hash: hash}, password
}

// A user without a password is checked against another user's hash, to hide that difference.
func TestUsers_PasswordAdmitsOnlyItsUser(t *testing.T) {
	alice, ofAlice := newAccount(t, "alice")
	bob, ofBob := newAccount(t, "bob")
	users := NewUsers([]Account{alice, bob, {Name: "robot", Role: Admin, Nkey: "UKEY"}})

	for owner, password := range map[string]string{"alice": ofAlice, "bob": ofBob} {
		for _, name := range []string{"alice", "bob", "robot"} {
			_, err := users.Authenticate(t.Context(), "10.0.0.5:1", name, password)
			if (err == nil) != (name == owner) {
				t.Errorf("%s logs in with the password of %s: %v", name, owner, err)
			}
		}
	}
}

func TestUsers_ChangeEndsLogins(t *testing.T) {
	bob, password := newAccount(t, "bob")
	withNewPassword, _ := newAccount(t, "bob")
	withOtherRole := bob
	withOtherRole.Role = Monitor

	for _, tt := range []struct {
		change  string
		after   []Account
		renewed bool
	}{
		{"a removal", nil, false},
		{"a new password", []Account{withNewPassword}, false},
		{"another role", []Account{withOtherRole}, true},
	} {
		users := NewUsers([]Account{bob})
		account, err := users.LogIn(t.Context(), "10.0.0.5:1", "bob", password)
		if err != nil {
			t.Fatal(err)
		}

		users.Replace(tt.after)
		if users.IsCurrent(&account.User) {
			t.Errorf("after %s, the old rights still hold", tt.change)
		}
		if got := users.Renew(account); (got != nil) != tt.renewed {
			t.Errorf("after %s, Renew() = %v", tt.change, got)
		}
	}
}

func TestUsers_RemovalDuringALogin(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		bob, password := newAccount(t, "bob")
		users := NewUsers([]Account{bob})
		if err := users.hashing.lock(t.Context(), "10.0.0.5:1"); err != nil {
			t.Fatal(err)
		}

		result := make(chan error)
		go func() {
			_, err := users.LogIn(t.Context(), "10.0.0.5:2", "bob", password)
			result <- err
		}()
		synctest.Wait()

		users.Replace(nil)
		users.hashing.unlock()
		if err := <-result; !errors.Is(err, events.ErrPermission) {
			t.Errorf("got %v, want ErrPermission", err)
		}
	})
}

// A node that has just started may still know a user who was removed while it was off.
func TestUsers_HoldAdmitsNobody(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		bob, password := newAccount(t, "bob")
		users := NewUsers([]Account{bob, {Name: "robot", Role: Reader, Nkey: "UKEY"}})
		users.Hold()

		if _, err := users.LogIn(t.Context(), "10.0.0.5:1", "bob", password); !errors.Is(err, ErrHeld) {
			t.Errorf("with a password: got %v, want ErrHeld", err)
		}
		if _, err := users.ByNkey("UKEY"); !errors.Is(err, ErrHeld) {
			t.Errorf("with a key: got %v, want ErrHeld", err)
		}

		users.Admit()
		if _, err := users.LogIn(t.Context(), "10.0.0.5:1", "bob", password); err != nil {
			t.Errorf("after Admit: %v", err)
		}
	})
}
