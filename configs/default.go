package configs

import (
	"os"
	"path/filepath"
	"runtime"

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
	undo = RemoveCommand(DefaultLink())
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

// DefaultCommand returns a shell command that makes the cluster file at path the default.
func DefaultCommand(path string) string { return LinkCommand(path, DefaultLink()) }

// LinkCommand returns a shell command after which the commands that would read link use the cluster file at path.
func LinkCommand(path, link string) string { return linkCommand(runtime.GOOS, path, link) }

// RemoveCommand returns a shell command that removes a file or a link.
func RemoveCommand(path string) string { return removeCommand(runtime.GOOS, path) }

// linkCommand and removeCommand work in both cmd.exe and PowerShell on Windows. Few users may create a link there, so
// linkCommand sets a variable instead.
func linkCommand(goos, path, link string) string {
	if goos == "windows" {
		return `setx DHT_CONFIG "` + path + `"`
	}
	return "ln -sf " + shellword.Path(path) + " " + shellword.Path(link)
}

func removeCommand(goos, path string) string {
	if goos == "windows" {
		return `del "` + path + `"`
	}
	return "rm " + shellword.Path(path)
}
