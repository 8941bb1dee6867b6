package configs

import (
	"os"
	"path/filepath"

	"github.com/adrg/xdg"

	"dht/events/util/safefile"
	"dht/events/util/shellword"
)

// A user who has several clusters may choose one as the default. The choice is a symbolic link beside the first
// cluster's file. It has a name of its own, so that no file moves, services keep working, and removing the link undoes
// the choice.

// DefaultLink returns the path of that link, which need not exist.
func DefaultLink() string { return filepath.Join(xdg.ConfigHome, "dht", "default") }

// SetDefault chooses the cluster file at path, which is absolute. It returns a shell command that undoes that.
func SetDefault(path string) (undo string, err error) {
	undo = "rm " + shellword.Path(DefaultLink())
	if err := safefile.MkdirAll(filepath.Dir(DefaultLink())); err != nil {
		return "", err
	}

	// Only a link is replaced. Any other file makes Symlink fail.
	if earlier, err := os.Readlink(DefaultLink()); err == nil {
		undo = DefaultCommand(earlier)
		if err := os.Remove(DefaultLink()); err != nil {
			return "", err
		}
	}
	return undo, safefile.Symlink(path, DefaultLink())
}

// DefaultCommand returns a shell command that does what [SetDefault] does.
func DefaultCommand(path string) string {
	return "ln -sf " + shellword.Path(path) + " " + shellword.Path(DefaultLink())
}
