package access_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/crypto/bcrypt"

	"dht/events"
	"dht/nodes/access"
	"dht/nodes/nodetest/needs"
)

// TestUser_May lists the operations that each role permits.
func TestUser_May(t *testing.T) {
	all := slices.Concat(events.Ops(), []events.Op{events.OpApply}, events.PeerOps())
	for role, want := range map[access.Role]string{
		access.Reader:  "get keys info",
		access.Writer:  "put get delete update keys info",
		access.Monitor: "info watch",
		access.Admin:   "put get delete update keys info watch apply",
		access.Node:    "put get delete update keys info watch apply prepare accept records digest",
	} {
		var may []string
		for _, op := range all {
			switch err := (&access.User{Name: "bob", Role: role}).May(op); {
			case err == nil:
				may = append(may, string(op))
			case !errors.Is(err, events.ErrPermission):
				t.Errorf("role %s, operation %s: got %v, want ErrPermission", role, op, err)
			}
		}
		if got := strings.Join(may, " "); got != want {
			t.Errorf("%s may %s, want %s", role, got, want)
		}
	}

	if err := (*access.User)(nil).May(events.OpApply); err != nil {
		t.Errorf("without users: %v", err)
	}

	err := (&access.User{Name: "bob", Role: access.Reader}).May(events.OpPut)
	if want := "refused: bob is a reader, and put requires a writer"; err == nil || err.Error() != want {
		t.Errorf("got %v, want %s", err, want)
	}
}

func TestUser_OwnKeys(t *testing.T) {
	alice := &access.User{Name: "alice", Role: access.Writer, Keys: []string{"alice/", "team/a/", "team/b/"}}

	put := func(key string) error { // in a batch, after a permitted key
		return alice.Check(events.OpPut, []events.Request{{Key: []byte("alice/y")}, {Key: []byte(key)}})
	}
	for _, key := range []string{"alice/x", "alice/", "team/b/1"} {
		if err := put(key); err != nil {
			t.Errorf("put %s: %v", key, err)
		}
	}
	for _, key := range []string{"alice", "bob/x"} {
		if put(key) == nil {
			t.Errorf("put %s is permitted, want a refusal", key)
		}
	}

	rename := []events.Request{{Key: []byte("alice/x"), Other: []byte("bob/x")}}
	if err := alice.Check(events.OpUpdate, rename); !errors.Is(err, events.ErrPermission) {
		t.Errorf("rename to another user's key: got %v, want ErrPermission", err)
	}

	hold := []events.Request{{Key: []byte("alice/x"), Update: events.UpdateRead, Reserve: true}}
	if err := alice.Check(events.OpUpdate, hold); !errors.Is(err, events.ErrPermission) {
		t.Errorf("a hold: got %v, want ErrPermission", err)
	}

	// A listing is narrowed to the user's prefix, if exactly one matches.
	for prefix, want := range map[string]string{"alice/x": "alice/x", "al": "alice/", "team/b": "team/b/"} {
		reqs := []events.Request{{Prefix: []byte(prefix)}}
		if err := alice.Check(events.OpKeys, reqs); err != nil || string(reqs[0].Prefix) != want {
			t.Errorf("list %q: got %q, %v; want %q", prefix, reqs[0].Prefix, err, want)
		}
	}
	for _, prefix := range []string{"", "team/", "bob/"} {
		if alice.Check(events.OpKeys, []events.Request{{Prefix: []byte(prefix)}}) == nil {
			t.Errorf("list %q is permitted, want a refusal", prefix)
		}
	}

	for _, op := range []events.Op{events.OpWatch, events.OpApply, events.OpRecords} {
		admin := &access.User{Name: "eve", Role: access.Node, Keys: []string{"eve/"}}
		if err := admin.May(op); !errors.Is(err, events.ErrPermission) {
			t.Errorf("%s exposes all keys, but a user limited to a prefix got %v; want ErrPermission", op, err)
		}
	}
}

func TestUsers_Login(t *testing.T) {
	hash, err := bcrypt.GenerateFromPassword([]byte("right"), bcrypt.MinCost) // higher costs take seconds under -race
	if err != nil {
		t.Fatal(err)
	}
	bob := access.Account{Name: "bob", Role: access.Reader, Hash: string(hash)}
	machine := access.Account{Name: "robot", Role: access.Reader, Nkey: "UKEY"}
	users := access.NewUsers([]access.Account{bob, machine})

	for range 2 { // the second login finds the password in the cache
		user, err := users.Authenticate(t.Context(), "10.0.0.5:1", "bob", "right")
		if err != nil || user.Name != "bob" {
			t.Errorf("login with the right password: got %v, %v; want bob", user, err)
		}
	}

	for _, login := range []struct{ name, password string }{
		{"bob", "wrong"},
		{"bob", ""},
		{"eve", "right"},
		{"", ""},
		{"robot", ""},
		{"robot", "UKEY"},
	} {
		_, err := users.Authenticate(t.Context(), "10.0.0.5:1", login.name, login.password)
		if !errors.Is(err, events.ErrPermission) {
			t.Errorf("login with %+v: got %v, want ErrPermission", login, err)
		}
	}

	if user, err := users.ByNkey("UKEY"); err != nil || user.Name != "robot" {
		t.Errorf("ByNkey = %v, %v; want robot", user, err)
	}
	if _, err := users.ByNkey(""); !errors.Is(err, events.ErrPermission) {
		t.Errorf("empty nkey: got %v, want ErrPermission", err)
	}

	robot, _ := users.Find("robot")
	changed := users.Changed()
	if removed := users.Replace([]access.Account{machine}); len(removed) != 1 || !removed["bob"] {
		t.Errorf("Replace() = %v, want only bob", removed)
	}
	if !users.IsCurrent(robot) {
		t.Error("robot is no longer current, although its account is unchanged")
	}
	<-changed
	if _, err := users.Authenticate(t.Context(), "10.0.0.5:1", "bob", "right"); !errors.Is(err, events.ErrPermission) {
		t.Errorf("login of a removed user: got %v, want ErrPermission", err)
	}
}

// bcrypt accepts a password that is repeated with a zero byte in between. Such a login must not validate another one
// that splits the same bytes differently into name and password.
func TestUsers_NamesAndPasswordsStayApart(t *testing.T) {
	hash, err := bcrypt.GenerateFromPassword([]byte("right"), bcrypt.MinCost)
	if err != nil {
		t.Fatal(err)
	}
	users := access.NewUsers([]access.Account{{Name: "bob", Role: access.Reader, Hash: string(hash)}})
	if _, err := users.Authenticate(t.Context(), "10.0.0.5:1", "bob", "right\x00right"); err != nil {
		t.Fatalf("bcrypt no longer accepts a repeated password, which this test relies on: %v", err)
	}

	_, err = users.Authenticate(t.Context(), "10.0.0.5:1", "bob\x00right", "right")
	if !errors.Is(err, events.ErrPermission) {
		t.Errorf("login of an unknown user: got %v, want ErrPermission", err)
	}
}

// A verified password stays cached when the list of users is replaced, unless its own account has changed.
func TestUsers_VerifiedPasswordsStayCached(t *testing.T) {
	hash, err := bcrypt.GenerateFromPassword([]byte("right"), bcrypt.MinCost)
	if err != nil {
		t.Fatal(err)
	}
	bob := access.Account{Name: "bob", Role: access.Reader, Hash: string(hash)}
	users := access.NewUsers([]access.Account{bob})

	// Allocations show whether bcrypt has run.
	loginAfter := func(edit func()) float64 {
		return testing.AllocsPerRun(1, func() {
			edit()
			users.Replace([]access.Account{bob})
			if _, err := users.Authenticate(t.Context(), "10.0.0.5:1", "bob", "right"); err != nil {
				t.Fatal(err)
			}
		})
	}

	same := loginAfter(func() {})
	another := loginAfter(func() { bob.Keys = append(bob.Keys, "bob/") })
	if same > another/2 {
		t.Errorf("%v allocations with an unchanged account, want at most half of the %v with a changed one",
			same, another)
	}
}

// A client that keeps trying passwords does not delay logins from other addresses.
func TestUsers_GuessingDoesNotDelayOthers(t *testing.T) {
	hash, err := bcrypt.GenerateFromPassword([]byte("right"), bcrypt.MinCost)
	if err != nil {
		t.Fatal(err)
	}
	users := access.NewUsers([]access.Account{{Name: "bob", Role: access.Reader, Hash: string(hash)}})

	ctx, stop := context.WithCancel(t.Context())
	var trying sync.WaitGroup
	defer trying.Wait()
	defer stop()

	var tried atomic.Int64
	saturated := make(chan struct{})
	const tries = 100
	for port := range tries {
		trying.Go(func() {
			for ctx.Err() == nil {
				_, err := users.Authenticate(ctx, fmt.Sprintf("10.0.0.6:%d", port+1), "bob", "wrong")
				if errors.Is(err, events.ErrPermission) && tried.Add(1) == tries {
					close(saturated)
				}
			}
		})
	}

	<-saturated
	before := tried.Load()
	if _, err := users.Authenticate(ctx, "10.0.0.5:1", "bob", "right"); err != nil {
		t.Error(err)
	}
	if others := tried.Load() - before; others > tries/2 {
		t.Errorf("the login waited for %d wrong attempts from another address", others)
	}
}

// Rejecting a wrong password takes about as long for a user with a cheap hash as for an unknown user.
func TestUsers_TimingDoesNotRevealNames(t *testing.T) {
	slow, err := bcrypt.GenerateFromPassword([]byte("made up"), 8)
	_, quick, errQuick := access.NewPassword()
	if err := errors.Join(err, errQuick); err != nil {
		t.Fatal(err)
	}
	users := access.NewUsers([]access.Account{
		{Name: "alice", Role: access.Reader, Hash: string(slow)},
		{Name: "bob", Role: access.Reader, Hash: quick}})

	minCPU := func(name string) time.Duration {
		minCPU := time.Hour
		for range 3 {
			began := needs.CPUTime()
			if _, err := users.Authenticate(t.Context(), "10.0.0.5:1", name, "wrong"); !errors.Is(err, events.ErrPermission) {
				t.Fatalf("%s: %v", name, err)
			}
			minCPU = min(minCPU, needs.CPUTime()-began)
		}
		return minCPU
	}

	if bob, unknown := minCPU("bob"), minCPU("nobody"); bob < unknown/3 {
		t.Errorf("bob is rejected after %v and an unknown user after %v, want similar times", bob, unknown)
	}
}

// A NATS server knows a user with a key only by that key, so it needs the key to disconnect a removed user.
func TestUsers_ReplaceReportsTheKey(t *testing.T) {
	users := access.NewUsers([]access.Account{{Name: "robot", Role: access.Reader, Nkey: "UKEY"}})
	if removed := users.Replace(nil); !removed["UKEY"] {
		t.Errorf("Replace() = %v, want the key among them", removed)
	}
}
