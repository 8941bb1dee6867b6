package store

import (
	"crypto/rand"
	"errors"
	"os"
	"sync"
	"sync/atomic"

	"dht/nodes/store/archive"
)

const (
	reserveName = "reserve"
	reserveStep = 64 << 10 // the smallest reserve, and the unit in which it grows
	diskBlock   = 4 << 10  // the usual unit of allocation
	noteSpace   = 16 << 10 // the part of the reserve that deletes leave for node.json
)

// reserveFor returns the size of the reserve for a directory whose largest segment has the given size: enough to merge
// that segment, and to write tombstones until a merge is worthwhile.
func reserveFor(largest int64) int64 {
	tombstones := max(min(largest, 1<<20), largest/2)
	return (largest+tombstones)/reserveStep*reserveStep + reserveStep
}

// reserve is a file that only occupies space. When the disk is full, it is shortened to make room for the writes that
// free space: tombstones, merges, and the notes that these need. It gives up space just before each such write, so
// that another program has little chance to take it. Safe for concurrent use.
type reserve struct {
	dataDir *dataDir         // nil: there is no reserve
	archive *archive.Archive // gives up its space first
	size    atomic.Int64

	mu   sync.Mutex // guards file and changes of size
	file File       // nil until it could be opened
}

// open must be called with mu held.
func (r *reserve) open() error {
	if r.file != nil {
		return nil
	}
	file, err := r.dataDir.open(reserveName)
	if errors.Is(err, os.ErrNotExist) {
		file, err = r.dataDir.fs.Create(r.dataDir.path(reserveName))
	}
	if err != nil {
		return err
	}
	r.file = file
	r.measure()
	// A copy of the directory may have made the file sparse.
	if size := r.size.Load(); size > 0 && noSpace(preallocate(file, 0, size)) {
		r.truncate(0)
	}
	return nil
}

func (r *reserve) measure() {
	if size, err := r.file.Size(); err == nil {
		r.size.Store(size)
	}
}

// truncate ignores errors: the write that follows shows whether there is space.
func (r *reserve) truncate(size int64) {
	if r.file.Truncate(size) == nil {
		_ = r.file.Sync() // some file systems reuse the blocks only after that
	}
	r.measure()
}

// fill grows the reserve to size, or as far as it can. It fails only for lack of space: a reserve that is unavailable
// for another reason must not stop writes.
func (r *reserve) fill(size int64) error {
	if r.dataDir == nil || r.size.Load() >= size {
		return nil
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	err := r.open()
	for step := size; err == nil && r.size.Load() < size; {
		before := r.size.Load()
		step = min(step, size-before)
		err = displacingHistory(r.archive, func() error { return allocate(r.file, before, step) })
		r.measure()
		if noSpace(err) && step > diskBlock {
			step = step / 2
			err = nil
		} else if r.size.Load() == before {
			break
		}
	}
	if noSpace(err) {
		return err
	}
	return nil
}

// limit shortens the reserve to size.
func (r *reserve) limit(size int64) {
	if r.size.Load() <= size {
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.size.Load() > size {
		r.truncate(size)
	}
}

// spend calls write, which needs about n bytes. While that fails for lack of space, spend shortens the reserve, down
// to floor, and calls it again. It reports whether it did.
func (r *reserve) spend(n, floor int64, write func() error) (spent bool, err error) {
	if err = displacingHistory(r.archive, write); !noSpace(err) || r.dataDir == nil {
		return false, err
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.open() != nil {
		return false, err
	}
	for n += diskBlock; noSpace(err) && r.size.Load() > floor; n *= 2 {
		before := r.size.Load()
		r.truncate(max(floor, before-n))
		if r.size.Load() == before {
			break
		}
		spent = true
		err = write()
	}
	return spent, err
}

func (r *reserve) close() error {
	if r.file == nil {
		return nil
	}
	return r.file.Close()
}

// allocate makes n bytes of a file occupy space on the disk.
func allocate(file File, off, n int64) error {
	if err := preallocate(file, off, n); !errors.Is(err, errors.ErrUnsupported) {
		return err
	}
	filler := make([]byte, min(n, reserveStep))
	for end := off + n; off < end; off += int64(len(filler)) {
		_, _ = rand.Read(filler) // zeros might be compressed
		if _, err := file.WriteAt(filler[:min(end-off, int64(len(filler)))], off); err != nil {
			return err
		}
	}
	return nil
}
