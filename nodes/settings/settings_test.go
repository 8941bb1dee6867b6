package settings_test

import (
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"dht/nodes/access"
	"dht/nodes/settings"
)

// storeAt returns a store whose clock is frozen at the given Unix second.
func storeAt(second int64) *settings.Store {
	return settings.New(func() time.Time { return time.Unix(second, 0) })
}

func exchange(t *testing.T, a, b *settings.Store) {
	t.Helper()
	sent := a.Entries()
	if err := b.Combine(sent); err != nil {
		t.Fatal(err)
	}
	if err := a.Combine(b.Newer(sent)); err != nil {
		t.Fatal(err)
	}
}

// file parses accounts written as name:role:hash.
func file(users ...string) (list []access.Account) {
	for _, u := range users {
		f := strings.Split(u, ":")
		list = append(list, access.Account{Name: f[0], Role: access.Role(f[1]), Hash: f[2]})
	}
	return list
}

func usersOf(s *settings.Store) string {
	var list []string
	for _, a := range s.Users() {
		list = append(list, fmt.Sprint(a.Name, ":", a.Role, ":", a.Hash))
	}
	return strings.Join(list, " ")
}

func TestStore_Converges(t *testing.T) {
	for seed := range uint64(200) {
		r := rand.New(rand.NewPCG(seed, 0))
		stores := []*settings.Store{storeAt(0), storeAt(1e9), storeAt(1e9), storeAt(4e9)}
		for range 40 {
			s, user := stores[r.IntN(len(stores))], fmt.Sprint(r.IntN(3))
			name := "user/" + user
			switch r.IntN(3) {
			case 0:
				s.RemoveUser(user)
			case 1:
				want, got := r.IntN(3), -1
				if err := s.Set(name, want); err != nil || !s.Get(name, &got) || got != want {
					t.Fatalf("seed %d: set %d, got %d, %v", seed, want, got, err)
				}
			default:
				exchange(t, s, stores[r.IntN(len(stores))])
			}
		}
		for _, i := range []int{1, 2, 3, 2, 1} {
			exchange(t, stores[0], stores[i])
		}
		for i, s := range stores {
			if s.Digest() != stores[0].Digest() {
				t.Fatalf("seed %d: store %d has %v, store 0 has %v", seed, i, s.Entries(), stores[0].Entries())
			}
		}
	}
}

func TestStore_LaterChangeWinsWithSlowClock(t *testing.T) {
	ahead, behind := storeAt(4e9), storeAt(0)
	ahead.SetUser(file("alice:admin:1")[0])
	exchange(t, ahead, behind)
	behind.SetUser(file("alice:reader:1")[0])
	exchange(t, ahead, behind)
	if got := usersOf(ahead); got != "alice:reader:1" {
		t.Errorf("users = %s, want alice:reader:1", got)
	}
}

func TestStore_SurvivesIndentedJSON(t *testing.T) {
	s := storeAt(1)
	importFile(t, s, settings.UsersFile{Accounts: file("admin:admin:0")})
	s.SetUser(access.Account{Name: "alice", Role: access.Writer, Keys: []string{"<a>/"}, Hash: "1"})
	s.RemoveUser("bob")
	text, err := json.MarshalIndent(s.Saved(), "", "  ")
	if err != nil {
		t.Fatal(err)
	}
	var saved settings.Saved
	if err := json.Unmarshal(text, &saved); err != nil {
		t.Fatal(err)
	}
	restored, err := settings.Restore(saved, time.Now)
	if err != nil || restored.Digest() != s.Digest() || restored.UsersDigest() != s.UsersDigest() {
		t.Errorf("restored %v, %v; want %v", restored.Saved(), err, s.Saved())
	}
}

func TestImportUsers(t *testing.T) {
	const both = "admin:admin:0 alice:writer:1"
	imports := func(s *settings.Store, users string) {
		importFile(t, s, settings.UsersFile{Accounts: file(strings.Fields(users)...)})
	}
	for name, test := range map[string]struct {
		steps func(a, b *settings.Store, sync func()) // b's clock is ahead, so its changes win by version
		want  string
	}{
		"an edit spreads": {func(a, _ *settings.Store, _ func()) {
			imports(a, "admin:admin:0 alice:reader:1 bob:reader:2")
		}, "admin:admin:0 alice:reader:1 bob:reader:2"},
		"a removal spreads": {func(a, _ *settings.Store, _ func()) { imports(a, "admin:admin:0") }, "admin:admin:0"},
		"an unchanged file removes no user": {func(a, b *settings.Store, sync func()) {
			a.SetUser(file("bob:reader:2")[0])
			sync()
			imports(b, both)
		}, both + " bob:reader:2"},
		"an edit of a stale file restores no user": {func(a, b *settings.Store, sync func()) {
			a.RemoveUser("alice")
			sync()
			imports(b, both+" bob:reader:2")
		}, "admin:admin:0 bob:reader:2"},
		"a stale file is copied over a current one": {func(a, _ *settings.Store, sync func()) {
			imports(a, "admin:admin:0")
			sync()
			imports(a, both)
		}, "admin:admin:0"},
		"a role is changed on a node that missed the removal": {func(a, b *settings.Store, _ func()) {
			a.RemoveUser("alice")
			imports(b, "admin:admin:0 alice:admin:1")
		}, "admin:admin:0"},
		"a stale file restores no password": {func(a, _ *settings.Store, _ func()) {
			imports(a, "admin:admin:0 alice:writer:2")
			imports(a, both)
		}, "admin:admin:0 alice:writer:2"},
		"a removed user is added with a new password": {func(a, b *settings.Store, sync func()) {
			a.RemoveUser("alice")
			sync()
			imports(b, "admin:admin:0 alice:reader:2")
		}, "admin:admin:0 alice:reader:2"},
		"a late copy of a removal spares the new user": {func(a, b *settings.Store, sync func()) {
			a.RemoveUser("alice")
			a.SetUser(file("alice:reader:2")[0])
			sync()
			imports(b, "admin:admin:0")
		}, "admin:admin:0 alice:reader:2"},
		"a file with an old password still removes the user": {func(a, b *settings.Store, sync func()) {
			a.SetUser(file("alice:writer:2")[0])
			sync()
			imports(b, "admin:admin:0")
		}, "admin:admin:0"},
		"a command admits the same credentials again": {func(a, b *settings.Store, sync func()) {
			b.RemoveUser("alice")
			sync()
			a.SetUser(file("alice:writer:1")[0])
		}, both},
	} {
		t.Run(name, func(t *testing.T) {
			a, b := storeAt(1), storeAt(2)
			imports(a, both)
			imports(b, both)
			test.steps(a, b, func() { exchange(t, a, b) })
			exchange(t, a, b)
			if usersOf(a) != test.want || usersOf(b) != test.want {
				t.Errorf("a has %q, b has %q; want %q", usersOf(a), usersOf(b), test.want)
			}
		})
	}
}

func TestImportUsers_FirstImportStaysLocal(t *testing.T) {
	current, stale := storeAt(1), storeAt(2)
	importFile(t, current, settings.UsersFile{Accounts: file("admin:admin:0")})
	importFile(t, stale, settings.UsersFile{Accounts: file("admin:admin:0", "alice:writer:1")})
	exchange(t, current, stale)
	if usersOf(current) != "admin:admin:0" || current.UsersDigest() == stale.UsersDigest() {
		t.Errorf("current has %q, stale has %q", usersOf(current), usersOf(stale))
	}
	if current.RemoveUser("alice") {
		t.Error("RemoveUser found a user of another node's file")
	}
	exchange(t, current, stale)
	if got := usersOf(stale); got != "admin:admin:0" {
		t.Errorf("after the removal, stale has %q", got)
	}
}

// Nodes that see the same key at different times agree without exchanging messages.
func TestStore_KeysNeedNoMessages(t *testing.T) {
	a, b := settings.New(time.Now), settings.New(func() time.Time { return time.Unix(1, 0) })
	a.AddKey("mac", "1234", true)
	b.AddKey("mac", "1234", true)
	if edits := a.TakeEdits(); a.Digest() != b.Digest() || len(edits) > 0 {
		t.Errorf("the stores have %v and %v, and the edits are %v", a.Entries(), b.Entries(), edits)
	}
	a.AddKey("phone", "5678", false)
	if first, second := a.TakeEdits(), a.TakeEdits(); len(first) != 1 || len(second) > 0 {
		t.Errorf("the edits are %v, and then %v", first, second)
	}
}

// wantNotice checks that change closes the channel on which a node waits to apply the settings, and alters the digest
// by which its peers learn that they have missed something.
func wantNotice(t *testing.T, s *settings.Store, what string, change func()) {
	t.Helper()
	changed, digest := s.Changed(), s.Digest()
	change()
	select {
	case <-changed:
	default:
		t.Errorf("%s is not announced", what)
	}
	if s.Digest() == digest {
		t.Errorf("%s leaves the digest as it was", what)
	}
}

func TestStore_AnnouncesEveryChange(t *testing.T) {
	s, peer := storeAt(1), storeAt(1)
	wantNotice(t, s, "a removal", func() { s.RemoveUser("alice") })
	wantNotice(t, s, "a key", func() { s.AddKey("mac", "1234", true) })
	wantNotice(t, peer, "an exchange", func() { exchange(t, s, peer) })
}

// A later release may add a role, whose limits this one would not enforce.
func TestStore_IgnoresUsersWithUnknownRoles(t *testing.T) {
	s := storeAt(1)
	s.SetUser(file("alice:auditor:1")[0])
	if got := usersOf(s); got != "" {
		t.Errorf("users = %s, want none", got)
	}
}

func TestStore_RemovalWinsATie(t *testing.T) {
	a, b := storeAt(1), storeAt(1)
	a.RemoveUser("alice")
	b.SetUser(file("alice:admin:1")[0])
	exchange(t, a, b)
	if usersOf(a) != "" || usersOf(b) != "" {
		t.Errorf("a has %q, b has %q; want no user", usersOf(a), usersOf(b))
	}
}
