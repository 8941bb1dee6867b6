package host

import (
	"errors"
	"os"
	"path/filepath"
	"testing"
	"time"

	"dht/configs"
	"dht/nodes/access"
	"dht/nodes/settings"
)

// A node saves a removal, and restarts before it has imported an earlier edit that gives the user a new password.
func TestUsersFile_EditBeforeSavedRemoval(t *testing.T) {
	f := &usersFile{path: filepath.Join(t.TempDir(), "users.toml"), settings: settings.New(time.Now)}
	saved := filepath.Join(t.TempDir(), "settings.json")
	edit := func() error {
		_, hash, err := access.NewPassword()
		alice := access.Account{Name: "alice", Role: access.Reader, Hash: hash}
		return errors.Join(err, configs.SaveUsers(f.path, []access.Account{alice}))
	}
	err := errors.Join(edit(), f.open(saved), edit(), os.Chtimes(f.path, time.Time{}, time.Now().Add(-time.Hour)))
	f.settings.RemoveUser("alice")
	if err := errors.Join(err, os.WriteFile(saved, nil, 0o600), f.open(saved)); err != nil {
		t.Fatal(err)
	}
	if _, err := f.read(); err != nil || len(f.settings.Users()) != 0 {
		t.Errorf("the users are %v, %v; want none", f.settings.Users(), err)
	}
}
