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
	spareName = "reserve"
	spareStep = 64 << 10 // the smallest spare space, and the unit in which it grows
	diskBlock = 4 << 10  // the usual unit of allocation
	noteSpace = 16 << 10 // the part of the spare space that deletes leave for node.json
)

// spareFor returns the size of the spare space for a directory whose largest segment has the given size: enough to
// merge that segment, and to write tombstones until a merge is worthwhile.
func spareFor(largest int64) int64 {
	tombstones := max(min(largest, 1<<20), largest/2)
	return (largest+tombstones)/spareStep*spareStep + spareStep
}

// spareSpace is a file that only occupies space. When the disk is full, the file is shortened to make room for the
// writes that free space: tombstones, merges (which rewrite segments without their outdated records), and the writes of
// the metadata file node.json that these need. It is shortened just before each such write, so that another program has
// little chance to take the space. Safe for concurrent use.
type spareSpace struct {
	dataDir *dataDir         // nil: there is no spare space
	archive *archive.Archive // gives up its space first
	size    atomic.Int64

	mu   sync.Mutex // guards file and changes of size
	file File       // nil until it could be opened
}

// open opens or creates the file, unless it is open. mu must be held.
func (s *spareSpace) open() error {
	if s.file != nil {
		return nil
	}
	file, err := s.dataDir.open(spareName)
	if errors.Is(err, os.ErrNotExist) {
		file, err = s.dataDir.fs.Create(s.dataDir.path(spareName))
	}
	if err != nil {
		return err
	}

	s.file = file
	s.measure()
	// A copy of the directory may have made the file sparse, so that it occupies no space. Allocate its blocks again.
	// If they do not fit, empty the file, so that size does not count space that is not there.
	if size := s.size.Load(); size > 0 && noSpace(preallocate(file, 0, size)) {
		s.truncate(0)
	}
	return nil
}

// measure updates size from the file. mu must be held.
func (s *spareSpace) measure() {
	if size, err := s.file.Size(); err == nil {
		s.size.Store(size)
	}
}

// truncate ignores errors: the write that follows shows whether there is space.
func (s *spareSpace) truncate(size int64) {
	if s.file.Truncate(size) == nil {
		_ = s.file.Sync() // some file systems reuse the blocks only after that
	}
	s.measure()
}

// fill grows the spare space to size, or as far as it can. It fails only for lack of space: spare space that is
// unavailable for another reason must not stop writes.
func (s *spareSpace) fill(size int64) error {
	if s.dataDir == nil || s.size.Load() >= size {
		return nil
	}
	s.mu.Lock()
	defer s.mu.Unlock()

	err := s.open()
	// Halve the step after each failure, to take what space is left.
	for step := size; err == nil && s.size.Load() < size; {
		before := s.size.Load()
		step = min(step, size-before)
		// The spare space takes precedence over history, which displacingHistory deletes until the allocation fits.
		err = displacingHistory(s.archive, func() error { return allocate(s.file, before, step) })
		s.measure()
		if noSpace(err) && step > diskBlock {
			step = step / 2
			err = nil
		} else if s.size.Load() == before {
			break
		}
	}

	if noSpace(err) {
		return err
	}
	return nil
}

// limit shortens the spare space to size.
func (s *spareSpace) limit(size int64) {
	if s.size.Load() <= size {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.size.Load() > size {
		s.truncate(size)
	}
}

// spend calls write, which needs about n bytes. While write fails for lack of space, spend makes room and calls it
// again. It first deletes history, and then shortens the spare space, but not below floor. spent reports whether the
// spare space was shortened.
func (s *spareSpace) spend(n, floor int64, write func() error) (spent bool, err error) {
	if err = displacingHistory(s.archive, write); !noSpace(err) || s.dataDir == nil {
		return false, err
	}

	s.mu.Lock()
	defer s.mu.Unlock()
	if s.open() != nil {
		return false, err
	}

	// n is only an estimate, so each attempt gives up twice as much as the last.
	for n += diskBlock; noSpace(err) && s.size.Load() > floor; n *= 2 {
		before := s.size.Load()
		s.truncate(max(floor, before-n))
		if s.size.Load() == before {
			break
		}
		spent = true
		err = write()
	}
	return spent, err
}

func (s *spareSpace) close() error {
	if s.file == nil {
		return nil
	}
	return s.file.Close()
}

// allocate makes n bytes of a file occupy space on the disk.
func allocate(file File, off, n int64) error {
	if err := preallocate(file, off, n); !errors.Is(err, errors.ErrUnsupported) {
		return err
	}
	filler := make([]byte, min(n, spareStep))
	for end := off + n; off < end; off += int64(len(filler)) {
		_, _ = rand.Read(filler) // zeros might be compressed
		if _, err := file.WriteAt(filler[:min(end-off, int64(len(filler)))], off); err != nil {
			return err
		}
	}
	return nil
}
