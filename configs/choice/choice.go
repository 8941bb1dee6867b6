// Package choice records which of several clusters a user has chosen as the default.
//
// The choice is a symbolic link beside the first cluster's file. It has a name of its own, so that no file moves,
// services keep working, and removing the link undoes the choice.
package choice

import (
	"os"
	"path/filepath"

	"github.com/adrg/xdg"

	"dht/events/util/safefile"
	"dht/events/util/shellword"
)

// Link returns the path of the link, which need not exist.
func Link() string { return filepath.Join(xdg.ConfigHome, "dht", "default") }

// Set chooses the cluster file at path, which is absolute. It returns a shell command that undoes that.
func Set(path string) (undo string, err error) {
	undo = "rm " + shellword.Path(Link())
	if err := safefile.MkdirAll(filepath.Dir(Link())); err != nil {
		return "", err
	}

	// Only a link is replaced. Any other file makes Symlink fail.
	if earlier, err := os.Readlink(Link()); err == nil {
		undo = Command(earlier)
		if err := os.Remove(Link()); err != nil {
			return "", err
		}
	}
	return undo, safefile.Symlink(path, Link())
}

// Command returns a shell command that does what [Set] does.
func Command(path string) string {
	return "ln -sf " + shellword.Path(path) + " " + shellword.Path(Link())
}
