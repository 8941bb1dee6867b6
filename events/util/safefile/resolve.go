package safefile

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
)

// maxLinks is how many symbolic links a path may lead through, as on Linux.
const maxLinks = 40

// Resolve returns the absolute path without symbolic links that path leads to. The file need not exist. For root, a
// link that another user owns is an error, because that user could make root overwrite any file.
func Resolve(path string) (string, error) {
	// filepath.Abs would remove "link/..", which is not the directory of the link.
	if !filepath.IsAbs(path) {
		dir, err := os.Getwd()
		if err != nil {
			return "", err
		}
		path = dir + string(filepath.Separator) + path
	}

	resolved, rest := splitRoot(path)
	for links := 0; rest != ""; {
		var name string
		name, rest, _ = strings.Cut(rest, string(filepath.Separator))
		next := filepath.Join(resolved, name)
		target, err := linkTarget(next)
		switch {
		case err != nil:
			return "", err
		case target == "":
			resolved = next
			continue
		case links == maxLinks:
			return "", fmt.Errorf("%s leads through too many symbolic links", path)
		case filepath.IsAbs(target):
			resolved, target = splitRoot(target)
		}
		links++
		rest = target + string(filepath.Separator) + rest
	}
	return resolved, nil
}

// splitRoot splits an absolute path into its root directory and the rest.
func splitRoot(path string) (root, rest string) {
	volume := filepath.VolumeName(path)
	return volume + string(filepath.Separator), filepath.FromSlash(path[len(volume):])
}

// linkTarget returns the target of the symbolic link at path, or "" if there is no such link.
func linkTarget(path string) (string, error) {
	info, err := os.Lstat(path)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return "", nil
	case err != nil || info.Mode()&fs.ModeSymlink == 0:
		return "", err
	}

	if uid, _ := Owner(info); os.Geteuid() == 0 && uid > 0 {
		return "", fmt.Errorf("the symbolic link %s belongs to another user than root: name its target instead", path)
	}
	return os.Readlink(path)
}
