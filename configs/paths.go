package configs

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"unicode"

	"github.com/adrg/xdg"

	"dht/events"
)

// DataFolder returns the data directory of node n. Unless the cluster file names one, it is the default directory or
// that of the node's last run (see [Machine]). The two can differ, because the default depends on HOME and
// XDG_DATA_HOME. The directory of the last run wins as long as it exists, unless only the default holds data.
func (c *Config) DataFolder(n Node) string {
	if n.Data != "" {
		return c.path(n.Data)
	}

	dir := c.DefaultDataFolder(n)
	last := c.Machine(n.Name).Data
	if last == "" {
		return dir
	}
	if isUsed(dir) && !isUsed(last) {
		return dir
	}
	if _, err := os.Stat(last); err == nil || errors.Is(err, fs.ErrPermission) {
		return last
	}
	return dir
}

// DefaultDataFolder returns the current user's default for the data directory of node n.
func (c *Config) DefaultDataFolder(n Node) string {
	return filepath.Join(xdg.DataHome, "dht", c.Name, n.Name)
}

// TLSFolder returns the certificate directory, or "" without TLS.
func (c *Config) TLSFolder() string { return c.credentials(c.TLS) }

// UsersFile returns the path of the users file, or "" without access control.
func (c *Config) UsersFile() string { return c.credentials(c.Users) }

// credentials is like path. If the cluster file is a symbolic link, as [MakeFound] creates, a file that is missing
// beside the link may be beside its target.
func (c *Config) credentials(name string) string {
	path := c.path(name)
	if name == "" || exists(path) {
		return path
	}
	if target := (&Config{File: Find(c.File)}); target.File != "" && exists(target.path(name)) {
		return target.path(name)
	}
	return path
}

// path resolves a path in the cluster file.
func (c *Config) path(name string) string {
	return expandHome(c.beside(name), name)
}

// expandHome returns name with a leading ~/ expanded. path is name resolved without that expansion, and is returned if
// name has no leading ~/. It is also returned if it exists, because older releases stored data in a directory literally
// named ~.
func expandHome(path, name string) string {
	rest, atHome := strings.CutPrefix(filepath.ToSlash(name), "~/")
	if !atHome || exists(path) {
		return path
	}
	return filepath.Join(xdg.Home, rest)
}

// beside resolves a relative path against the directory of the cluster file.
func (c *Config) beside(name string) string {
	if name == "" || filepath.IsAbs(name) || c.File == Default {
		return name
	}
	return filepath.Join(filepath.Dir(c.File), name)
}

func exists(path string) bool {
	_, err := os.Lstat(path)
	return err == nil
}

// shellExpansion matches unsupported shell expansions: ~user/, $VAR and %VAR%.
var shellExpansion = regexp.MustCompile(`^(~[^/\\]+[/\\]|\$\{?\w+|%\w+%)`)

// checkPaths rejects paths with accidental escapes or shell expansions.
func (c *Config) checkPaths() error {
	check := func(key, name string) error {
		switch {
		case strings.ContainsFunc(name, unicode.IsControl):
			written := strconv.Quote(name)
			return fmt.Errorf("%w: %s = %s: in \"…\" a backslash begins an escape: write %[2]s = '%[4]s'", events.ErrConfig, key,
				written, strings.Trim(written, `"`))
		case shellExpansion.MatchString(name) && !exists(c.beside(name)):
			return fmt.Errorf("%w: %s = %q: write the full path, or ~/ for the home directory", events.ErrConfig, key, name)
		}
		return nil
	}

	if err := check("tls", c.TLS); err != nil {
		return inKey("tls", err)
	}
	if err := check("users", c.Users); err != nil {
		return inKey("users", err)
	}
	for i, n := range c.Nodes {
		if err := check("data", n.Data); err != nil {
			return inTable(i, "data", fmt.Errorf("node %s: %w", n.Name, err))
		}
	}
	return nil
}
