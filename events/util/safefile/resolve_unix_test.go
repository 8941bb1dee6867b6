//go:build unix

package safefile_test

import (
	"os"
	"path/filepath"
	"testing"

	"dht/events/util/safefile"
)

// withLinks returns a directory with the subdirectory a/b and some links.
func withLinks(t *testing.T) string {
	dir, err := filepath.EvalSymlinks(t.TempDir())
	if err == nil {
		err = os.MkdirAll(filepath.Join(dir, "a/b"), 0o700)
	}
	links := map[string]string{"deep": "a/b", "absolute": dir + "/a", "dangling": "deep/new", "loop": "loop"}
	for name, target := range links {
		if err == nil {
			err = os.Symlink(target, filepath.Join(dir, name))
		}
	}
	if err != nil {
		t.Fatal(err)
	}
	return dir
}

func TestResolve(t *testing.T) {
	dir := withLinks(t)
	t.Chdir(dir)
	for path, want := range map[string]string{
		"file":              "/file",
		dir + "/deep/file":  "/a/b/file",
		"deep/../file":      "/a/file",
		"absolute/./b/file": "/a/b/file",
		"dangling":          "/a/b/new",
	} {
		if got, err := safefile.Resolve(path); err != nil || got != dir+want {
			t.Errorf("Resolve(%q) = %q, %v; want %q", path, got, err, dir+want)
		}
	}
	if got, err := safefile.Resolve("loop"); err == nil {
		t.Errorf("a loop leads to %q", got)
	}
}

func TestResolve_RootFollowsOnlyItsOwnLinks(t *testing.T) {
	if os.Geteuid() != 0 {
		t.Skip("needs root")
	}
	dir := withLinks(t)
	if err := os.Lchown(dir+"/deep", 1000, 1000); err != nil {
		t.Fatal(err)
	}
	for _, path := range []string{"/deep", "/deep/file", "/dangling"} {
		if got, err := safefile.Resolve(dir + path); err == nil {
			t.Errorf("%s leads to %q, through another user's link", path, got)
		}
	}
}
