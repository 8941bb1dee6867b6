package keycmd

import (
	"bufio"
	"compress/gzip"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"runtime"
	"strings"

	"dht/client/cli/internal/app"
	"dht/configs"
)

// replaceFile replaces the file at path with what write writes, compressed if path ends in .gz. After an error or a
// crash the previous file is unchanged. A new file is readable only by its owner.
func replaceFile(path string, write func(io.Writer) error) error {
	compress, mode := strings.HasSuffix(path, ".gz"), os.FileMode(0o600)
	if target, err := filepath.EvalSymlinks(path); err == nil {
		path = target
	}
	if info, err := os.Lstat(path); err == nil {
		mode = info.Mode()
		if !mode.IsRegular() {
			return fmt.Errorf("%w%s is not a regular file", app.ErrUsage, path)
		}
	}
	dir := filepath.Dir(path)
	file, err := os.CreateTemp(dir, "."+filepath.Base(path)+".*.tmp")
	if err != nil {
		return fmt.Errorf("write %s: %w", path, configs.InWords(dir, err))
	}
	_ = file.Chmod(mode) // some file systems have no permissions
	if err = writeBuffered(file, compress, write); err == nil {
		err = file.Sync()
	}
	if closeErr := file.Close(); err == nil {
		err = closeErr
	}
	if err == nil {
		err = os.Rename(file.Name(), path)
	}
	if err != nil {
		_ = os.Remove(file.Name())
		return fmt.Errorf("%s was not written: %w", path, err)
	}
	return syncDir(dir)
}

func writeBuffered(w io.Writer, compress bool, write func(io.Writer) error) error {
	buffered := bufio.NewWriter(w)
	var err error
	if compress {
		zipped := gzip.NewWriter(buffered)
		if err = write(zipped); err == nil {
			err = zipped.Close()
		}
	} else {
		err = write(buffered)
	}
	if err != nil {
		return err
	}
	return buffered.Flush()
}

// syncDir makes a rename in dir durable.
func syncDir(dir string) error {
	if runtime.GOOS == "windows" { // Windows cannot sync directories
		return nil
	}
	f, err := os.Open(dir)
	if err != nil {
		return err
	}
	return errors.Join(f.Sync(), f.Close())
}
