package safefile

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

const (
	ignoreFile = ".gitignore"
	ignoreAll  = "# Written by dht: this directory holds secrets or data.\n*\n"
)

// MkdirIgnored is like [MkdirAll] for a directory of secrets or data, and keeps those out of Git.
//
// A new or empty directory gets a .gitignore that ignores everything in it. A directory that has files may also hold
// the user's own, so there only the given patterns are ignored. A failure to write .gitignore is not reported, so that
// a node still starts on a full or read-only disk.
func MkdirIgnored(dir string, patterns ...string) error {
	if err := MkdirAll(dir); err != nil {
		return err
	}

	path := filepath.Join(dir, ignoreFile)
	if entries, err := os.ReadDir(dir); err == nil && len(entries) == 0 {
		_ = Write(path, []byte(ignoreAll), 0o600)
		return nil
	}

	for _, pattern := range patterns {
		_ = addPattern(path, "/"+pattern)
	}
	return nil
}

// addPattern appends pattern to the ignore file at path, unless the file has it already or ignores everything.
func addPattern(path, pattern string) error {
	old, err := os.ReadFile(path)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}

	text := string(old)
	lines := strings.FieldsFunc(text, func(r rune) bool { return r == '\n' || r == '\r' })
	if slices.Contains(lines, "*") || slices.Contains(lines, pattern) {
		return nil
	}

	if text != "" && !strings.HasSuffix(text, "\n") {
		text += "\n"
	}
	return Write(path, []byte(text+pattern+"\n"), 0o644)
}

// RemoveIgnored removes a directory that [MkdirIgnored] has created. It fails if the directory holds anything but the
// .gitignore that ignores everything.
func RemoveIgnored(dir string) error {
	path := filepath.Join(dir, ignoreFile)
	entries, _ := os.ReadDir(dir) // the last step reports any failure
	text, _ := os.ReadFile(path)
	if len(entries) == 1 && string(text) == ignoreAll {
		_ = os.Remove(path)
	}

	return os.Remove(dir)
}
