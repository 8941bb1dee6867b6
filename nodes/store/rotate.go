package store

import (
	"fmt"

	"dht/nodes/store/segment"
)

// sealAndAdd makes sure of the next segment's file before it seals the active one:
// as long as there is no descriptor for it, this one grows on.
func (f *files) sealAndAdd() error {
	number := f.active.Through + 1
	if number == 0 {
		return errNumbers
	}
	next, err := f.folder.fs.Create(f.folder.path(nextName(number)))
	switch {
	case fateOf(err) == fateWait && !f.active.Sealed && f.active.End < segment.MaxSize:
		return nil
	case err != nil:
		return fmt.Errorf("add %s: %w", segment.Name(number), err)
	}
	if err := f.seal(); err != nil {
		_ = next.Close()
		return err
	}
	err = f.begin(number, next)
	f.merger.signal()
	return err
}

func (f *files) seal() error {
	if f.active.Sealed {
		return nil
	}
	if err := f.spend(frame, 0, f.withoutBlanks(f.active.Seal)); err != nil {
		return err
	}
	f.journal.mu.Lock()
	defer f.journal.mu.Unlock()
	f.active.Sealed, f.active.Newest = true, f.journal.newest
	return nil
}

// addSegment starts a segment.
func (f *files) addSegment(number uint32) error {
	if number == 0 {
		return errNumbers
	}
	file, err := f.folder.fs.Create(f.folder.path(nextName(number)))
	if err != nil {
		return fmt.Errorf("add %s: %w", segment.Name(number), err)
	}
	return f.begin(number, file)
}

// begin makes file, which does not have its name yet, the segment that is appended to.
func (f *files) begin(number uint32, file File) error {
	err := f.folder.fs.Rename(f.folder.path(nextName(number)), f.folder.path(segment.Name(number)))
	if err == nil {
		err = f.folder.sync()
	}
	if err != nil {
		_ = file.Close()
		return fmt.Errorf("add %s: %w", segment.Name(number), err)
	}
	f.nextID++
	s := &segment.Segment{ID: f.nextID, Number: number, Through: number, File: file}
	f.journal.mu.Lock()
	defer f.journal.mu.Unlock()
	f.segments = append(f.segments, s)
	f.byID[s.ID] = s
	f.use(s)
	return nil
}

// use makes s the segment that is appended to.
func (f *files) use(s *segment.Segment) {
	f.path = f.folder.path(segment.Name(s.Number))
	f.active, f.limit = s, rotateAt(f.journal.index.Usage().Live, f.journal.options.Sealed)
	s.FillUpTo(f.limit / 4)
	f.measureSealed()
}
