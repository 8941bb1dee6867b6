package configs_test

import (
	"errors"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"
	"unicode/utf8"

	"dht/configs"
	"dht/events"
	"dht/nodes/access"
)

// hash is the bcrypt hash of "secret".
const hash = "$2a$04$cjbLxqXwgzDXNUYg2mYhtOq2whZ.yEgYTUlF7Q2Kq3oBbFWLJYrOi"

func TestUsers_SavedAndLoaded(t *testing.T) {
	path := filepath.Join(t.TempDir(), "users.toml")
	list := []access.Account{
		{Name: "alice", Role: access.Writer, Keys: []string{"alice/"}, Hash: hash},
		{Name: "robot", Role: access.Monitor, Nkey: "UABC"},
	}
	if err := configs.SaveUsers(path, list); err != nil {
		t.Fatal(err)
	}
	got, err := configs.LoadUsers(path)
	if err != nil || !reflect.DeepEqual(got, list) {
		t.Errorf("got %+v, %v; want the saved users", got, err)
	}
	wrong := access.Account{Name: "eve", Role: "king", Hash: hash}
	if err := configs.SaveUsers(path, append(got, wrong)); !errors.Is(err, events.ErrConfig) {
		t.Errorf("saving an invalid role: got %v, want ErrConfig", err)
	}
	if got, err = configs.LoadUsers(path); err != nil || len(got) != len(list) {
		t.Errorf("after the failed save: got %v, %v; want the previous users", got, err)
	}
	if info, err := os.Stat(path); err != nil || info.Mode().Perm() != 0o600 {
		t.Errorf("got mode %v, %v; want 0600", info.Mode(), err)
	}
}

// SaveUsers never writes an invalid file, because nodes reject such a file as a whole and do not start with it.
func TestSaveUsers_Refuses(t *testing.T) {
	path := filepath.Join(t.TempDir(), "users.toml")
	for _, user := range []access.User{{Name: "Bob", Role: access.Reader}, {Name: "bob", Role: "root"},
		{Name: "bob", Role: access.Reader, Keys: []string{""}}} {
		if err := configs.SaveUsers(path, []access.Account{{User: user, Hash: hash}}); !errors.Is(err, events.ErrConfig) {
			t.Errorf("%+v: got %v, want ErrConfig", user, err)
		}
		if _, err := os.Stat(path); err == nil {
			t.Errorf("the invalid user %+v was written", user)
		}
	}
}

func TestLoadUsers_Refuses(t *testing.T) {
	path := filepath.Join(t.TempDir(), "users.toml")
	const alice = "[[user]]\nname = \"a\"\nrole = "
	for text, want := range map[string]string{
		`name = "a"`: `unknown key "name"`,
		"[[user]]\nname = \"A\"\nrole = \"reader\"\npassword = \"" + hash + "\"": `invalid name: use 1 to 63`,
		alice + "\"root\"\nnkey = \"U\"":                                         "write reader, writer, monitor",
		alice + "\"reader\"":                                                     "neither a password nor an nkey",
		alice + "\"reader\"\npassword = \"secret\"":                              "not hashed",
		alice + "\"reader\"\nkeys = [\"\"]\npassword = \"" + hash + "\"":         "leave keys out to allow all keys",
		alice + "\"reader\"\nkeys = []\npassword = \"" + hash + "\"":             "leave keys out to allow all keys",
		alice + "\"reader\"\nRole = \"admin\"\nnkey = \"U\"":                     `users.toml:4: config: unknown key "Role"`,
		alice + "\"reader\"\nkeys = \"a/\"\nnkey = \"U\"":                        `users.toml:4:8: config: keys is a list of strings, ["alice/"]`,
		strings.Repeat(alice+"\"reader\"\nnkey = \"U\"\n", 2):                    `two users are named "a"`,
	} {
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		_, err := configs.LoadUsers(path)
		if !errors.Is(err, events.ErrConfig) || !strings.Contains(err.Error(), want) ||
			strings.Contains(err.Error(), "secret") {
			t.Errorf("%s\n got %v\nwant %s", text, err, want)
		}
	}
}

// FuzzLoadUsers checks that every valid file survives saving and loading, and that all others fail with ErrConfig.
func FuzzLoadUsers(f *testing.F) {
	f.Add("[[user]]\nname = \"alice\"\nrole = \"writer\"\nkeys = [\"alice/\"]\npassword = \"" + hash + "\"\n")
	f.Add("[[user]]\nname = \"robot\"\nrole = \"monitor\"\nnkey = \"UABC\"\n")
	path := filepath.Join(f.TempDir(), "users.toml")
	f.Fuzz(func(t *testing.T, text string) {
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		list, err := configs.LoadUsers(path)
		if err != nil {
			if !errors.Is(err, events.ErrConfig) {
				t.Fatalf("got %v, want ErrConfig", err)
			}
			return
		}
		if err := configs.SaveUsers(path, list); err != nil {
			t.Fatal(err)
		}
		again, err := configs.LoadUsers(path)
		if err != nil || !reflect.DeepEqual(again, list) {
			t.Fatalf("saved %+v, loaded %+v, %v", list, again, err)
		}
	})
}

// FuzzLoadLogin checks that LoadLogin returns either a name and a password from the file, or only an error.
func FuzzLoadLogin(f *testing.F) {
	f.Add("admin SECRET\n")
	f.Add(" admin  SE CRET \r\nmore")
	f.Add("admin \nSECRET")
	path := filepath.Join(f.TempDir(), "login")
	f.Fuzz(func(t *testing.T, text string) {
		if strings.ContainsAny(text, "\x00\ufffd\r") || !utf8.ValidString(text) {
			t.Skip("decoding may change this text")
		}
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		name, password, err := configs.LoadLogin(path)
		switch {
		case err != nil:
			if !errors.Is(err, events.ErrConfig) || name != "" || password != "" {
				t.Fatalf("got %q, %q, %v; want only ErrConfig", name, password, err)
			}
		case name == "" || password == "" || strings.ContainsAny(name+password, "\n") || !strings.Contains(text, password):
			t.Fatalf("got %q, %q; want a name and a password from one line of the file", name, password)
		}
	})
}
