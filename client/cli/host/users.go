package host

import (
	"context"
	"log/slog"
	"os"
	"reflect"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"dht/configs"
	"dht/nodes/access"
	"dht/nodes/settings"
)

// usersFile imports the changes in the users file into the settings.
type usersFile struct {
	path      string
	settings  *settings.Store
	settle    func() error // puts the settings into effect
	untilPoll func() time.Duration
	log       *slog.Logger
	modTime   atomic.Int64 // of the file when it was last read, in Unix nanoseconds
	importing sync.Mutex   // orders the imports
}

// watch reloads the users file whenever it changes.
func (f *usersFile) watch(ctx context.Context) {
	for sleep(ctx, f.untilPoll()) == nil {
		if at := modTime(f.path); at != 0 && at != f.modTime.Load() {
			f.reload()
		}
	}
}

// reload imports the users file, and logs the outcome.
func (f *usersFile) reload() {
	before := f.settings.Users()
	if !f.importChanges() {
		return
	}
	after := f.settings.Users()
	changed := slices.DeleteFunc(before, func(old access.Account) bool {
		return slices.ContainsFunc(after, func(a access.Account) bool { return reflect.DeepEqual(a, old) })
	})
	f.log.Info("reloaded the users file", "users", len(after), "changed or removed", len(changed))
}

// importChanges puts the changes in the users file into effect, and reports whether it could read the file.
func (f *usersFile) importChanges() bool {
	f.importing.Lock()
	defer f.importing.Unlock()
	f.modTime.Store(modTime(f.path)) // before reading, so that a concurrent change is not missed
	accounts, err := configs.LoadUsers(f.path)
	if err != nil {
		f.log.Warn("cannot reload the users; keeping the current ones", "err", err)
		return false
	}
	for _, name := range f.settings.ImportUsers(accounts) {
		f.log.Warn("ignoring a user in the users file, whose credentials were removed or replaced earlier",
			"user", name, "to set new ones", "dht users add "+name)
	}
	_ = f.settle() // watchSettings reports and retries a failure to save
	return true
}

// modTime returns a file's modification time in Unix nanoseconds, or 0 on error.
func modTime(file string) int64 {
	info, err := os.Stat(file)
	if err != nil {
		return 0
	}
	return info.ModTime().UnixNano()
}
