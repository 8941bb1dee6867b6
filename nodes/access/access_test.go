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

// TestUser_May is the table of who may do what.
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
				t.Errorf("%s is refused %s by %v", role, op, err)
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
	for key, want := range map[string]bool{"alice/x": true, "alice/": true, "alice": false, "team/b/1": true,
		"bob/x": false} {
		err := alice.Check(events.OpPut, []events.Request{{Key: []byte("alice/y")}, {Key: []byte(key)}})
		if (err == nil) != want {
			t.Errorf("put %s: %v", key, err)
		}
	}
	rename := []events.Request{{Key: []byte("alice/x"), Other: []byte("bob/x")}}
	if err := alice.Check(events.OpUpdate, rename); !errors.Is(err, events.ErrPermission) {
		t.Errorf("a rename into another's keys: %v", err)
	}
	for prefix, want := range map[string]string{"alice/x": "alice/x", "al": "alice/", "team/b": "team/b/", "": "",
		"team/": "", "bob/": ""} {
		reqs := []events.Request{{Prefix: []byte(prefix)}}
		err := alice.Check(events.OpKeys, reqs)
		if (err == nil) != (want != "") || err == nil && string(reqs[0].Prefix) != want {
			t.Errorf("list %q: %q, %v", prefix, reqs[0].Prefix, err)
		}
	}
	for _, op := range []events.Op{events.OpWatch, events.OpApply, events.OpRecords} {
		admin := &access.User{Name: "eve", Role: access.Node, Keys: []string{"eve/"}}
		if err := admin.May(op); !errors.Is(err, events.ErrPermission) {
			t.Errorf("%s shows all keys to who may use some: %v", op, err)
		}
	}
}

func TestUsers_Login(t *testing.T) {
	hash, err := bcrypt.GenerateFromPassword([]byte("right"), bcrypt.MinCost) // others take seconds under -race
	if err != nil {
		t.Fatal(err)
	}
	bob := access.Account{User: access.User{Name: "bob", Role: access.Reader}, Hash: string(hash)}
	machine := access.Account{User: access.User{Name: "robot", Role: access.Reader}, Nkey: "UKEY"}
	users := access.NewUsers([]access.Account{bob, machine})
	for _, password := range []string{"right", "right", "wrong", ""} {
		user, err := users.Authenticate(t.Context(), "10.0.0.5:1", "bob", password)
		if right := password == "right"; (err == nil) != right || right && user.Name != "bob" {
			t.Errorf("%q: %v, %v", password, user, err)
		}
	}
	for _, who := range [][2]string{{"eve", "right"}, {"", ""}, {"robot", ""}, {"robot", "UKEY"}} {
		if _, err := users.Authenticate(t.Context(), "10.0.0.5:1", who[0], who[1]); !errors.Is(err, events.ErrPermission) {
			t.Errorf("%v: %v", who, err)
		}
	}
	if user, err := users.ByNkey("UKEY"); err != nil || user.Name != "robot" {
		t.Errorf("by his key: %v, %v", user, err)
	}
	if _, err := users.ByNkey(""); !errors.Is(err, events.ErrPermission) {
		t.Errorf("without a key: %v", err)
	}
	robot, _ := users.Find("robot")
	changed := users.Changed()
	if gone := users.Replace([]access.Account{machine}); len(gone) != 1 || !gone["bob"] || !users.IsCurrent(robot) {
		t.Errorf("changed are %v, and the robot is known: %v", gone, users.IsCurrent(robot))
	}
	<-changed
	if _, err := users.Authenticate(t.Context(), "10.0.0.5:1", "bob", "right"); !errors.Is(err, events.ErrPermission) {
		t.Errorf("bob was removed: %v", err)
	}
}

// TestUsers_NamesAndPasswordsStayApart: to bcrypt a password is the same when it is said twice with a zero between, so
// that anybody can have one taken that looks like the end of another's name.
func TestUsers_NamesAndPasswordsStayApart(t *testing.T) {
	hash, err := bcrypt.GenerateFromPassword([]byte("right"), bcrypt.MinCost)
	if err != nil {
		t.Fatal(err)
	}
	users := access.NewUsers([]access.Account{{User: access.User{Name: "bob", Role: access.Reader}, Hash: string(hash)}})
	if _, err := users.Authenticate(t.Context(), "10.0.0.5:1", "bob", "right\x00right"); err != nil {
		t.Fatalf("bcrypt has changed, and this test shows nothing: %v", err)
	}
	_, err = users.Authenticate(t.Context(), "10.0.0.5:1", "bob\x00right", "right")
	if !errors.Is(err, events.ErrPermission) {
		t.Errorf("somebody who does not exist: %v", err)
	}
}

// TestUsers_ProvenStaysProven: when the users change, nobody else has to wait until a hash is computed again.
func TestUsers_ProvenStaysProven(t *testing.T) {
	hash, err := bcrypt.GenerateFromPassword([]byte("right"), bcrypt.MinCost)
	if err != nil {
		t.Fatal(err)
	}
	bob := access.Account{User: access.User{Name: "bob", Role: access.Reader}, Hash: string(hash)}
	users := access.NewUsers([]access.Account{bob})
	login := func(changes bool) float64 {
		return testing.AllocsPerRun(1, func() {
			if changes {
				bob.Keys = append(bob.Keys, "bob/")
			}
			users.Replace([]access.Account{bob})
			if _, err := users.Authenticate(t.Context(), "10.0.0.5:1", "bob", "right"); err != nil {
				t.Fatal(err)
			}
		})
	}
	if same, another := login(false), login(true); same > another/2 {
		t.Errorf("a login takes %v allocations where others have changed, and %v with a hash", same, another)
	}
}

// TestUsers_ManyTries: whoever tries passwords all the time holds up himself, and not who logs in from elsewhere.
func TestUsers_ManyTries(t *testing.T) {
	hash, err := bcrypt.GenerateFromPassword([]byte("right"), bcrypt.MinCost)
	if err != nil {
		t.Fatal(err)
	}
	users := access.NewUsers([]access.Account{{User: access.User{Name: "bob", Role: access.Reader}, Hash: string(hash)}})
	ctx, stop := context.WithCancel(t.Context())
	var trying sync.WaitGroup
	defer trying.Wait()
	defer stop()
	var tried atomic.Int64
	enough := make(chan struct{})
	const tries = 100
	for port := range tries {
		trying.Go(func() {
			for ctx.Err() == nil {
				_, err := users.Authenticate(ctx, fmt.Sprintf("10.0.0.6:%d", port+1), "bob", "wrong")
				if errors.Is(err, events.ErrPermission) && tried.Add(1) == tries {
					close(enough)
				}
			}
		})
	}
	<-enough
	before := tried.Load()
	if _, err := users.Authenticate(ctx, "10.0.0.5:1", "bob", "right"); err != nil {
		t.Error(err)
	}
	if others := tried.Load() - before; others > tries/2 {
		t.Errorf("he waits for %d others", others)
	}
}

// TestUsers_SaysNotWhoThereIs: a wrong password takes as long for a user whose hash is a quick one as for nobody.
func TestUsers_SaysNotWhoThereIs(t *testing.T) {
	slow, err := bcrypt.GenerateFromPassword([]byte("made up"), 8)
	_, quick, errQuick := access.NewPassword()
	if err := errors.Join(err, errQuick); err != nil {
		t.Fatal(err)
	}
	users := access.NewUsers([]access.Account{
		{User: access.User{Name: "alice", Role: access.Reader}, Hash: string(slow)},
		{User: access.User{Name: "bob", Role: access.Reader}, Hash: quick}})
	least := func(name string) time.Duration {
		least := time.Hour
		for range 3 {
			began := needs.CPUTime()
			if _, err := users.Authenticate(t.Context(), "10.0.0.5:1", name, "wrong"); !errors.Is(err, events.ErrPermission) {
				t.Fatalf("%s: %v", name, err)
			}
			least = min(least, needs.CPUTime()-began)
		}
		return least
	}
	if bob, nobody := least("bob"), least("nobody"); bob < nobody/3 {
		t.Errorf("bob is refused after %v, nobody after %v", bob, nobody)
	}
}
