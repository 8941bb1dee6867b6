package monitorcmd

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strings"

	"dht/client/cli/internal/proc"
)

// browserCommand returns the command that opens a file in the user's browser, or nil if the user could not see one.
func browserCommand() *exec.Cmd {
	chosen := browserWords(os.Getenv("BROWSER"))
	isRemote := os.Getenv("SSH_CONNECTION") != ""
	switch {
	case len(chosen) > 0:
		return exec.Command(chosen[0], chosen[1:]...)
	case runtime.GOOS == "darwin" && !isRemote:
		return exec.Command("open")
	case runtime.GOOS == "windows" && !isRemote:
		return exec.Command("rundll32", "url.dll,FileProtocolHandler")
	case os.Getenv("DISPLAY") != "", os.Getenv("WAYLAND_DISPLAY") != "":
		return exec.Command("xdg-open")
	}
	return nil
}

// browserWords splits the value of BROWSER, unless it is a path with spaces. It drops the placeholder %s, because the
// file becomes the last argument.
func browserWords(value string) []string {
	if _, err := exec.LookPath(value); err == nil {
		return []string{value}
	}
	return slices.DeleteFunc(strings.Fields(value), func(word string) bool { return word == "%s" })
}

// redirectPage is a format string that takes the link.
const redirectPage = `<!doctype html>
<title>dht</title>
<meta http-equiv="refresh" content="0; url=%[1]s">
<a href="%[1]s">Open the web UI</a>
`

// openInBrowser opens link in browser. The link must not be an argument, because other users of the machine can read a
// process's arguments. So the browser gets a file of mode 0600 that redirects to link. cleanup removes the file.
func openInBrowser(browser *exec.Cmd, link string) (cleanup func(), err error) {
	file, err := os.CreateTemp(redirectDir(), "dht-ui-*.html")
	if err != nil {
		return nil, err
	}
	cleanup = func() { _ = os.Remove(file.Name()) }

	_, err = fmt.Fprintf(file, redirectPage, link)
	err = errors.Join(err, file.Close())
	if err == nil {
		browser.Args = append(browser.Args, file.Name())
		proc.Detach(browser)
		err = browser.Start()
	}
	if err != nil {
		cleanup()
		return nil, err
	}

	go func() { _ = browser.Wait() }() // nothing waits for this, because the browser may outlive the command
	return cleanup, nil
}

// redirectDir returns a directory whose files the browser can read. A Snap package, such as Ubuntu's Firefox, has a
// private /tmp, and cannot read hidden directories of the user either. So a user of Snap gets the home directory.
func redirectDir() string {
	home, err := os.UserHomeDir()
	if err != nil {
		return os.TempDir()
	}
	if _, err := os.Stat(filepath.Join(home, "snap")); err != nil {
		return os.TempDir()
	}
	return home
}
