package settings_test

import (
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"dht/nodes/access"
	"dht/nodes/settings"
)

func importFile(t *testing.T, s *settings.Store, f settings.UsersFile) {
	t.Helper()
	if _, err := s.ImportUsers(f); err != nil {
		t.Error(err)
	}
}

func revision(n int64, users string) settings.UsersFile {
	return settings.UsersFile{Node: "pi", Revision: n, Accounts: file(strings.Fields(users)...)}
}

func TestImportUsers_Damaged(t *testing.T) {
	for _, tt := range []struct{ elsewhere, file string }{
		{"bob:reader:2", ""}, {"bob:admin:2", ""}, {"bob:admin:2", "carol:reader:3"},
		{"bob:reader:2", "alice:writer:1"}, {"bob:reader:2", "admin:writer:0 alice:writer:1"},
	} {
		s := storeAt(1)
		importFile(t, s, revision(1, "admin:admin:0 alice:writer:1"))
		s.SetUser(file(tt.elsewhere)[0])
		before := s.Saved()
		_, err := s.ImportUsers(revision(0, tt.file))
		if !errors.Is(err, settings.ErrNoAdmin) || !reflect.DeepEqual(s.Saved(), before) {
			t.Errorf("%q: users %q, %v", tt, usersOf(s), err)
		}
	}
}

func TestImportUsers_OldCopy(t *testing.T) {
	const current = "admin:admin:9 bob:reader:2 carol:reader:3 dave:reader:4"
	s := storeAt(1)
	importFile(t, s, revision(2, "admin:admin:9 alice:writer:7 bob:reader:2 carol:reader:3"))
	importFile(t, s, revision(3, current))
	importFile(t, s, revision(1, "admin:admin:0 alice:writer:1 bob:admin:2"))
	if got := usersOf(s); got != current {
		t.Errorf("users = %s, want those of revision 3", got)
	}
	importFile(t, s, revision(1, "admin:admin:0 alice:writer:1")) // later edits count
	s.SetUser(file("alice:reader:8")[0])
	if got := s.RemovedByFiles(); len(got) != 1 || got[0].User != "bob" || got[0].Node != "pi" {
		t.Errorf("RemovedByFiles() = %v, want bob, removed by pi", got)
	}
}

// Alice is removed at second 20, and a node reads an edit of her password at second 40.
func TestImportUsers_OfflineEdit(t *testing.T) {
	for name, tt := range map[string]struct {
		edited                  int64
		fetched, knew, admitted bool
	}{
		"before the removal":          {edited: 10, fetched: true},
		"and the node starts alone":   {edited: 10},
		"after the removal":           {edited: 30, fetched: true, admitted: true},
		"after it, with a slow clock": {edited: 10, fetched: true, knew: true, admitted: true},
	} {
		a, b := storeAt(20), storeAt(40)
		importFile(t, a, revision(1, "admin:admin:0 alice:writer:1"))
		importFile(t, b, revision(1, "admin:admin:0 alice:writer:1"))
		a.RemoveUser("alice")
		edit := revision(2, "admin:admin:0 alice:writer:2")
		edit.Modified = time.Unix(tt.edited, 0)
		if tt.fetched {
			exchange(t, a, b)
		}
		if tt.knew {
			edit.Known = b.Entries()
		}
		importFile(t, b, edit)
		exchange(t, a, b)
		if usersOf(a) != usersOf(b) || strings.Contains(usersOf(a), "alice") != tt.admitted {
			t.Errorf("%s: a has %q, b has %q", name, usersOf(a), usersOf(b))
		}
	}
}

// A file that still has what it had at its last import says nothing about a user whose rights a command has changed.
func TestImportUsers_KeepsRightsThatACommandHasReduced(t *testing.T) {
	s := storeAt(1)
	importFile(t, s, revision(0, "admin:admin:0 alice:admin:1"))
	s.SetUser(file("alice:reader:1")[0])

	edit := revision(0, "admin:admin:0 alice:admin:1 bob:reader:2")
	edit.Known = s.Entries()
	importFile(t, s, edit)
	if got, want := usersOf(s), "admin:admin:0 alice:reader:1 bob:reader:2"; got != want {
		t.Errorf("users = %s, want %s", got, want)
	}
}

func TestImportUsers_OldCopyAfterARestart(t *testing.T) {
	s, missed := storeAt(2), storeAt(1)
	importFile(t, s, revision(1, "admin:admin:0 alice:writer:1"))
	missed.SetUser(file("alice:admin:1")[0])
	importFile(t, s, revision(2, "admin:admin:0 alice:reader:1"))

	s, err := settings.Restore(s.Saved(), time.Now)
	if err != nil {
		t.Fatal(err)
	}
	importFile(t, s, revision(1, "admin:admin:0 alice:writer:1"))

	// Ignoring the file must not make the last change lose to an earlier one.
	exchange(t, s, missed)
	if got, want := usersOf(s), "admin:admin:0 alice:reader:1"; got != want {
		t.Errorf("users = %s, want %s", got, want)
	}
}

func TestImportUsers_RemovalIsAnnouncedAndOffered(t *testing.T) {
	s, peer := storeAt(1), storeAt(1)
	importFile(t, s, revision(1, "admin:admin:0 alice:writer:1"))
	importFile(t, peer, revision(1, "admin:admin:0 alice:writer:1"))

	wantNotice(t, s, "an import", func() { importFile(t, s, revision(2, "admin:admin:0")) })
	if err := peer.Combine(s.TakeEdits()); err != nil || usersOf(peer) != "admin:admin:0" {
		t.Errorf("after the offer, the peer has %q, %v", usersOf(peer), err)
	}
}

// The cluster has never had the password in this file, so only the file's node can retire it.
func TestImportUsers_RemovalRetiresThePasswordOfTheFile(t *testing.T) {
	s, other := storeAt(2), storeAt(1)
	other.SetUser(file("alice:writer:1")[0])
	importFile(t, s, revision(0, "admin:admin:0 alice:writer:9"))
	exchange(t, s, other)

	importFile(t, s, revision(0, "admin:admin:0"))
	oldCopy := revision(0, "admin:admin:0 alice:writer:9")
	oldCopy.Known = s.Entries()
	importFile(t, s, oldCopy)
	if got := usersOf(s); got != "admin:admin:0" {
		t.Errorf("users = %s, want only admin", got)
	}
}

func TestImportUsers_Limit(t *testing.T) {
	_, hash, err := access.NewPassword()
	if err != nil {
		t.Fatal(err)
	}
	student := func(i int) access.Account {
		name := fmt.Sprint("student-", i)
		return access.Account{Name: name, Role: access.Writer, Keys: []string{name + "/"}, Hash: hash}
	}
	withStudents := func(n int) settings.UsersFile {
		f := revision(0, "admin:admin:0")
		for i := range n {
			f.Accounts = append(f.Accounts, student(i))
		}
		return f
	}

	s := settings.New(time.Now)
	importFile(t, s, withStudents(0))
	importFile(t, s, withStudents(3000))
	if _, err := s.ImportUsers(withStudents(3500)); !errors.Is(err, settings.ErrFull) || len(s.Users()) != 3001 {
		t.Fatalf("got %d users, %v; want a refusal", len(s.Users()), err)
	}

	// A node must be able to start from a file that it has written.
	importFile(t, settings.New(time.Now), withStudents(8000))

	large := student(3000)
	if err := s.CheckSpace(large); err != nil {
		t.Errorf("below the limit: %v", err)
	}
	large.Keys = slices.Repeat([]string{strings.Repeat("k", 1000)}, 40)
	if err := s.CheckSpace(large); !errors.Is(err, settings.ErrFull) {
		t.Errorf("beyond the limit: got %v, want ErrFull", err)
	}

	// Full settings still let their users be changed and removed.
	s.SetUser(large)
	large.Name = "student-3001"
	s.SetUser(large)
	if err := s.CheckSpace(student(1)); err != nil {
		t.Errorf("an existing user: %v", err)
	}
	importFile(t, s, withStudents(2999))
}
