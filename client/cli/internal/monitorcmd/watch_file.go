package monitorcmd

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"

	"dht/client"
	"dht/client/cli/internal/app"
	"dht/client/cli/internal/term"
	"dht/configs"
	"dht/events"
	"dht/events/util/safefile"
)

// fileWriter keeps the file of --output equal to a key, and runs the command of --exec, if any, after each change.
type fileWriter struct {
	handler
	file sharedFile
	key  []byte

	hasSeen  bool // the key's value or its absence has been handled
	isBehind bool
}

func (w *fileWriter) change(ctx context.Context, c client.Change) error {
	switch c.Type {
	case events.EventBehind:
		w.app.Cautionf("behind: %s", term.Visible(c.Why))
		w.isBehind = true
		return nil
	case events.EventCurrent:
		if w.isBehind {
			w.app.Cautionf("current again")
		}
		w.isBehind = false
	case events.EventPut:
		w.hasSeen = true
		return w.write(ctx, c)
	}

	// The key was deleted, has expired, or did not exist when the watch first became current.
	if c.Type != events.EventCurrent || !w.hasSeen {
		w.app.Warnf("there is no key %s, so %s stays as it is", term.Legible(w.key), term.Visible(w.file.name))
	}
	w.hasSeen = true
	return nil
}

// write stores the value of a put in the file.
func (w *fileWriter) write(ctx context.Context, c client.Change) error {
	err := w.app.WaitForCluster(ctx, app.Forever, func() error { return w.complete(ctx, &c) })
	if errors.Is(err, events.ErrNotFound) {
		return nil
	} else if err != nil {
		return err
	}

	if changed, err := w.file.update(c.Value); err != nil || !changed {
		return err
	}
	if w.app.JSON {
		c.Value = nil // it may be a secret, and this output a log
		err = w.app.PrintJSON(c.Report())
	}
	w.app.Cautionf("wrote %s", term.Visible(w.file.name))
	if err != nil || w.command == "" {
		return err
	}

	// A reload fails if the new contents are wrong. Their correction must still arrive.
	if err := w.run(ctx, c); ctx.Err() != nil {
		return ctx.Err()
	} else if err != nil {
		w.app.Warnf("%s", term.Visible(app.UserMessage(err)))
	}
	return nil
}

// sharedFile is a file that follows a key.
type sharedFile struct {
	name string // as the user has given it
	path string // absolute, and without symbolic links
}

// openSharedFile resolves the links in name, and checks that a file can be there.
func openSharedFile(name string) (sharedFile, error) {
	path, err := safefile.Resolve(name)
	if err != nil {
		return sharedFile{}, fmt.Errorf("%w--output %s: %w", app.ErrUsage, name, err)
	}
	if info, err := os.Lstat(path); err == nil && !info.Mode().IsRegular() {
		return sharedFile{}, fmt.Errorf("%w%s is not a regular file", app.ErrUsage, name)
	}
	if _, err := os.Stat(filepath.Dir(path)); err != nil {
		return sharedFile{}, fmt.Errorf("write %s: %w", name, configs.InWords(filepath.Dir(path), err))
	}
	return sharedFile{name: name, path: path}, nil
}

// update replaces the file, unless it has these contents already.
func (f sharedFile) update(contents []byte) (changed bool, err error) {
	// The watch runs for months. A link that has appeared meanwhile must not redirect it.
	now, err := openSharedFile(f.path)
	if err != nil {
		return false, err
	}
	if now.path != f.path {
		return false, fmt.Errorf("%w: %s now leads to %s; start the watch again if that is intended",
			events.ErrRefused, f.path, now.path)
	}

	if isEqual, err := f.holds(contents); err != nil || isEqual {
		return false, err
	}
	err = safefile.WritePrivate(f.path, func(w io.Writer) error {
		_, err := w.Write(contents)
		return err
	})
	if err != nil {
		return false, fmt.Errorf("%s was not written: %w", f.name, err)
	}
	return true, nil
}

// holds reports whether the file exists and has these contents.
func (f sharedFile) holds(contents []byte) (bool, error) {
	file, err := os.Open(f.path)
	if errors.Is(err, fs.ErrNotExist) {
		return false, nil
	} else if err != nil {
		return false, err
	}
	defer file.Close()

	old, err := io.ReadAll(io.LimitReader(file, int64(len(contents))+1))
	return bytes.Equal(old, contents), err
}
