package configs

import (
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"strings"
	"time"
	"unicode"

	"github.com/pelletier/go-toml/v2"

	"dht/events"
	"dht/events/util/prose"
	"dht/nodes/access"
	"dht/nodes/placement"
)

// user is one [[user]] of a file of users.
type user struct {
	Name     string   `toml:"name"`
	Role     string   `toml:"role"`
	Keys     []string `toml:"keys,omitempty"`
	Password string   `toml:"password,omitempty"` // its hash
	Nkey     string   `toml:"nkey,omitempty"`
}

type userFile struct {
	Users []user `toml:"user"`
}

// LoadUsers reads a users file. Errors are [events.ErrConfig] and name file and line.
func LoadUsers(path string) (list []access.Account, err error) {
	text, err := ReadFile(path)
	if err != nil {
		return nil, fmt.Errorf("%w: read the users file: %w", events.ErrConfig, err)
	}
	var f userFile
	if text, err = decode(path, text, &f); err != nil {
		return nil, err
	}

	for i, u := range f.Users {
		if err := u.check(); err != nil {
			return nil, located(path, text, inTable(i, "", fmt.Errorf("%w: user %q %w", events.ErrConfig, u.Name, err)))
		}
		if slices.ContainsFunc(list, func(l access.Account) bool { return l.Name == u.Name }) {
			err := fmt.Errorf("%w: two users are named %q", events.ErrConfig, u.Name)
			return nil, located(path, text, inTable(i, "name", err))
		}

		list = append(list, access.Account{Name: u.Name, Role: access.Role(u.Role), Keys: u.Keys,
			Hash: u.Password, Nkey: u.Nkey})
	}
	return list, nil
}

func (u user) check() error {
	switch {
	case placement.CheckName("user", u.Name) != nil:
		return errors.New("has an invalid name: use 1 to 63 of a-z, 0-9 and -")
	case !slices.Contains(access.Roles(), access.Role(u.Role)):
		return fmt.Errorf("has the role %q: write %s", u.Role, RoleNames())
	case slices.Contains(u.Keys, ""), u.Keys != nil && len(u.Keys) == 0:
		return errors.New(`has an empty keys list, or "" in it: leave keys out to allow all keys`)
	case u.Password == "" && u.Nkey == "":
		return errors.New("has neither a password nor an nkey")
	case u.Password != "" && !access.IsHash(u.Password):
		return errors.New("has a password that is not hashed: set it with dht users add")
	}
	return nil
}

// CheckUser returns [events.ErrConfig] if a users file could not hold the account.
func CheckUser(a access.Account) error {
	if err := userOf(a).check(); err != nil {
		return fmt.Errorf("%w: user %q %w", events.ErrConfig, a.Name, err)
	}
	return nil
}

func userOf(a access.Account) user {
	return user{Name: a.Name, Role: string(a.Role), Keys: a.Keys, Password: a.Hash, Nkey: a.Nkey}
}

// RoleNames lists all roles for use in a message.
func RoleNames() string {
	var names []string
	for _, r := range access.Roles() {
		names = append(names, string(r))
	}
	return prose.Join(names, "or")
}

// A users file has a revision; see [UsersRevision]. It is written as a comment.
const (
	revisionLine = "# revision %d"
	revisionNote = " (nodes recognize an older copy of this file by this line)\n"
)

// UsersRevision returns a number that rises whenever [SaveUsers] writes the file, or 0 if the file has none.
func UsersRevision(path string) (revision int64) {
	text, _ := ReadText(path) // LoadUsers reports errors
	for line := range strings.Lines(string(text)) {
		if _, err := fmt.Sscanf(line, revisionLine, &revision); err == nil {
			break
		}
	}
	return revision
}

// SaveUsers writes the file that [LoadUsers] reads. A crash leaves the old one or the new one.
func SaveUsers(path string, list []access.Account) error {
	var f userFile
	for _, l := range list {
		if err := CheckUser(l); err != nil { // one invalid user would make the whole file unreadable
			return err
		}
		f.Users = append(f.Users, userOf(l))
	}

	// The revision follows the clock, but rises even if the clock has gone back.
	revision := max(time.Now().UnixMilli(), UsersRevision(path)+1)
	text, err := toml.Marshal(f)
	text = append(fmt.Appendf(nil, revisionLine+revisionNote, revision), text...)
	if len(text) > MaxFile {
		err = fmt.Errorf("%w: it would exceed %d MiB: let several programs share a login", events.ErrTooLarge, MaxFile>>20)
	}
	if err == nil {
		err = WriteFile(path, text)
	}
	if err != nil {
		return fmt.Errorf("write the users file: %w", err)
	}
	return nil
}

// LoginFile returns the path of the file, next to the cluster file, that holds the local user's name and password.
func (c *Config) LoginFile() string { return c.credentials("login") }

// LoadLogin reads a user's name and password from the first line of a file; both are empty if the file does not exist.
func LoadLogin(path string) (name, password string, err error) {
	text, err := ReadText(path)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return "", "", nil
	case err != nil:
		return "", "", fmt.Errorf("%w: read the login file: %w", events.ErrConfig, err)
	}

	line, _, _ := strings.Cut(strings.TrimSpace(string(text)), "\n")
	line = strings.TrimSpace(line)
	end := strings.IndexFunc(line, unicode.IsSpace)
	if end < 0 {
		return "", "", fmt.Errorf("%w: %s must contain one line: USER PASSWORD", events.ErrConfig, path)
	}
	return line[:end], strings.TrimSpace(line[end:]), nil
}
