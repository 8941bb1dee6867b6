package storetest

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"dht/events"
	"dht/nodes/store"
)

// Disk is an in-memory file system with fault injection. A simulated power loss keeps a random subset of the unsynced
// sectors and directory changes. It is safe for concurrent use.
type Disk struct {
	mu       sync.Mutex
	names    map[string]*inode // as programs see them
	durable  map[string]*inode // as they are after a power loss
	pending  []rename          // not yet durable
	dirs     map[string]bool   // whether each directory is durable
	locks    map[string]*lock
	free     int64 // bytes that may still be written, or -1 for unlimited
	capacity int64 // of all files together, 0: unlimited
	fault    func(Step) error
	steps    int
	syncTime atomic.Int64
}

// Step is one operation that changes a disk.
type Step struct {
	N    int    // counted from 1
	Op   string // create, open, write, truncate, sync, link, rename, remove, syncdir
	Name string
}

// ErrPower is returned by every operation after a power loss.
var ErrPower = errors.New("the power is gone")

var _ store.FS = (*Disk)(nil)

// rename is a change of a directory: it moves an inode from one name to another. Without from, it adds a name. Without
// an inode, it removes the name from.
type rename struct {
	from, to string
	inode    *inode
}

// NewDisk returns an empty disk with unlimited space.
func NewDisk() *Disk {
	return &Disk{names: map[string]*inode{}, durable: map[string]*inode{}, dirs: map[string]bool{},
		locks: map[string]*lock{}, free: -1}
}

// SetFault calls f before every later step, and fails the step with its error. A failed write is partial.
func (d *Disk) SetFault(f func(Step) error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.fault = f
}

// SetSyncTime makes every later sync take t.
func (d *Disk) SetSyncTime(t time.Duration) { d.syncTime.Store(int64(t)) }

func (d *Disk) awaitSync() { time.Sleep(time.Duration(d.syncTime.Load())) }

// SetFreeSpace sets the free space to n bytes, or to unlimited if n is negative.
func (d *Disk) SetFreeSpace(n int64) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.free = n
}

// SetCapacity limits the size of all files together. Unlike with SetFreeSpace, removing a file frees its space.
func (d *Disk) SetCapacity(n int64) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.capacity = n
}

// Steps returns the number of steps so far.
func (d *Disk) Steps() int {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.steps
}

// PowerOff fails every step from now on.
func (d *Disk) PowerOff() { d.SetFault(func(Step) error { return ErrPower }) }

// Killed powers d off and returns its state after a process kill, which preserves all writes.
func (d *Disk) Killed() *Disk {
	d.PowerOff()
	d.mu.Lock()
	defer d.mu.Unlock()
	after := NewDisk()
	after.capacity = d.capacity
	for name, n := range d.names {
		after.names[name] = &inode{data: slices.Clone(n.data), durable: slices.Clone(n.data)}
	}
	after.durable = maps.Clone(after.names)
	after.dirs = maps.Clone(d.dirs)
	return after
}

// PowerLost powers d off and returns a possible state after a power loss, chosen by r.
func (d *Disk) PowerLost(r *rand.Rand) *Disk {
	d.PowerOff()
	d.mu.Lock()
	defer d.mu.Unlock()

	// Each unsynced change of a name survives or not.
	names := maps.Clone(d.durable)
	for _, p := range d.pending {
		if r.IntN(2) == 0 {
			p.apply(names)
		}
	}

	// Each unsynced directory also survives or not, and is lost with its parent. Sorting puts parents first, and makes
	// the outcome depend only on r.
	after := NewDisk()
	after.capacity = d.capacity
	for _, path := range slices.Sorted(maps.Keys(d.dirs)) {
		_, hasParent := d.dirs[filepath.Dir(path)]
		if (d.dirs[path] || r.IntN(2) == 0) && (!hasParent || after.dirs[filepath.Dir(path)]) {
			after.dirs[path] = true
			continue
		}
		maps.DeleteFunc(names, func(name string, _ *inode) bool { return within(name, path) })
	}

	for _, name := range slices.Sorted(maps.Keys(names)) {
		data := names[name].afterPowerLoss(r)
		after.names[name] = &inode{data: data, durable: slices.Clone(data)}
	}
	after.durable = maps.Clone(after.names)
	return after
}

func (p rename) apply(names map[string]*inode) {
	delete(names, p.from)
	if p.inode != nil {
		names[p.to] = p.inode
	}
}

// Content returns a copy of a file's contents.
func (d *Disk) Content(name string) []byte {
	d.mu.Lock()
	defer d.mu.Unlock()
	return slices.Clone(d.names[name].data)
}

// SetContent durably replaces a file's contents. Open handles see the change.
func (d *Disk) SetContent(name string, data []byte) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.names[name] == nil {
		d.names[name] = &inode{}
	}
	*d.names[name] = inode{data: slices.Clone(data), durable: slices.Clone(data)}
	d.durable[name] = d.names[name]
}

// Size is the sum of all files' sizes.
func (d *Disk) Size() int64 {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.size()
}

// size must be called with mu held.
func (d *Disk) size() (n int64) {
	for _, i := range d.names {
		n += int64(len(i.data))
	}
	return n
}

// step counts an operation and decides whether it fails. mu must be held.
func (d *Disk) step(op, name string) error {
	d.steps++
	if d.fault == nil {
		return nil
	}
	if err := d.fault(Step{N: d.steps, Op: op, Name: filepath.Base(name)}); err != nil {
		return fmt.Errorf("%s %s: %w", op, name, err)
	}
	return nil
}

// MkdirAll creates a directory and its parents.
func (d *Disk) MkdirAll(dir string) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	for ; dir != filepath.Dir(dir); dir = filepath.Dir(dir) {
		if _, exists := d.dirs[dir]; exists {
			break
		}
		d.dirs[dir] = false
	}
	return nil
}

// within reports whether name is below a directory.
func within(name, path string) bool {
	return strings.HasPrefix(name, path+string(filepath.Separator))
}

// Lock takes a lock, which does not survive Killed or PowerLost.
func (d *Disk) Lock(name string) (store.Handle, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.locks[name] != nil {
		return nil, fmt.Errorf("%w: %s", events.ErrLocked, name)
	}
	d.locks[name] = &lock{d, name}
	return d.locks[name], nil
}

// Share returns a shared lock, or fails if [Disk.Lock] holds the lock. The shared lock is not recorded, so it blocks
// nobody.
func (d *Disk) Share(name string) (store.Handle, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.locks[name] != nil {
		return nil, fmt.Errorf("%w: %s", events.ErrLocked, name)
	}
	return &lock{d, name}, nil
}

type lock struct {
	disk *Disk
	name string
}

func (l *lock) Close() error {
	l.disk.mu.Lock()
	defer l.disk.mu.Unlock()
	if l.disk.locks[l.name] == l {
		delete(l.disk.locks, l.name)
	}
	return nil
}

// Named reports whether the lock was not replaced.
func (l *lock) Named(name string) (size int64, same bool) {
	l.disk.mu.Lock()
	defer l.disk.mu.Unlock()
	now := l.disk.locks[name]
	return 0, now == l || now == nil
}

// Create makes a new file.
func (d *Disk) Create(name string) (store.File, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if err := d.step("create", name); err != nil {
		return nil, err
	}
	n := &inode{}
	d.names[name] = n
	d.pending = append(d.pending, rename{to: name, inode: n})
	return &file{disk: d, name: name, inode: n}, nil
}

// Open opens a file.
func (d *Disk) Open(name string) (store.File, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if err := d.step("open", name); err != nil {
		return nil, err
	}
	n, ok := d.names[name]
	if !ok {
		return nil, fmt.Errorf("open %s: %w", name, os.ErrNotExist)
	}
	return &file{disk: d, name: name, inode: n}, nil
}

// OpenToRead opens a file.
func (d *Disk) OpenToRead(name string) (store.File, error) { return d.Open(name) }

// Names lists the files in a directory.
func (d *Disk) Names(dir string) (names []string, err error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	for name := range d.names {
		if filepath.Dir(name) == dir {
			names = append(names, filepath.Base(name))
		}
	}
	slices.Sort(names)
	return names, nil
}

// Rename moves a file to another name.
func (d *Disk) Rename(from, to string) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	if err := d.step("rename", to); err != nil {
		return err
	}
	return d.move(rename{from: from, to: to, inode: d.names[from]})
}

// Link gives a file a second name. Its size counts twice.
func (d *Disk) Link(from, to string) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	if err := d.step("link", to); err != nil {
		return err
	}
	d.names[to] = d.names[from]
	d.pending = append(d.pending, rename{to: to, inode: d.names[to]})
	return nil
}

// Free reports the free space as unknown, so that a full disk comes without warning.
func (d *Disk) Free(string) (bytes int64, known bool) { return 0, false }

// Remove removes a name.
func (d *Disk) Remove(name string) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	if err := d.step("remove", name); err != nil {
		return err
	}
	return d.move(rename{from: name})
}

func (d *Disk) move(r rename) error {
	if _, ok := d.names[r.from]; !ok {
		return fmt.Errorf("move %s: %w", r.from, os.ErrNotExist)
	}
	r.apply(d.names)
	d.pending = append(d.pending, r)
	return nil
}

// OpenDir opens a directory.
func (d *Disk) OpenDir(name string) (store.Dir, error) { return dir{d, name}, nil }

// dir is an open directory.
type dir struct {
	disk *Disk
	name string
}

// Sync makes the names in it durable.
func (d dir) Sync() error {
	d.disk.awaitSync()
	d.disk.mu.Lock()
	defer d.disk.mu.Unlock()
	if err := d.disk.step("syncdir", d.name); err != nil {
		return err
	}
	here := func(name string) bool { return filepath.Dir(name) == d.name }
	d.disk.pending = slices.DeleteFunc(d.disk.pending, func(r rename) bool {
		done := here(cmp.Or(r.to, r.from))
		if done {
			r.apply(d.disk.durable)
		}
		return done
	})
	for path := range d.disk.dirs {
		d.disk.dirs[path] = d.disk.dirs[path] || here(path)
	}
	return nil
}

func (d dir) Close() error { return nil }

// Named always reports true, because directories cannot move.
func (d dir) Named(string) (size int64, same bool) { return 0, true }
