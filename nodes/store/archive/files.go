package archive

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"path/filepath"
	"slices"

	"dht/nodes/history"
	"dht/nodes/store/segment"
)

// This file creates, loads and removes the files of history. History is a chain of consecutively numbered generations,
// each a period without a merge of the journal's segments. For example:
//
//	3-5.thin               generations 3 to 5, without their busiest keys
//	6.marks, 6-SEGMENT...  generation 6, and the segments that it has retired: the inputs of the merge that ended it
//	7.marks                generation 7, which leads to the journal's current segments
//
// A file of marks says where the journal ended at which times, and which cluster maps were in use (the layouts). A
// generation that has such a file is called whole. A generation is useless without all later ones, so loading begins
// with the newest, and stops at the first gap or mismatch.

// FS is the part of the store's file system that an archive uses.
type FS interface {
	MkdirAll(dir string) error
	Create(name string) (segment.File, error)
	Open(name string) (segment.File, error)
	OpenToRead(name string) (segment.File, error)
	Names(dir string) ([]string, error)
	Link(from, to string) error
	Rename(from, to string) error
	Remove(name string) error
}

func marksName(g uint64) string             { return fmt.Sprintf("%d.marks", g) }
func retiredName(g uint64, n uint32) string { return fmt.Sprintf("%d-%s", g, segment.Name(n)) }
func thinName(first, last uint64) string    { return fmt.Sprintf("%d-%d.thin", first, last) }
func stagedName(n uint32) string            { return segment.Name(n) + ".new" }

func (a *Archive) path(name string) string { return filepath.Join(a.o.Dir, DirName, name) }

// parseThinName returns the generations that a thin file replaces, and false for any other name.
func parseThinName(name string) (first, last uint64, ok bool) {
	_, _ = fmt.Sscanf(name, "%d-%d", &first, &last) // the comparison below validates the result
	return first, last, name == thinName(first, last) && first <= last
}

// fileName returns the name of the file with the generation's marks.
func (g *generation) fileName() string {
	if g.thin != nil {
		return thinName(g.number, g.thin.Through)
	}
	return marksName(g.number)
}

func (g *generation) names() []string {
	names := []string{g.fileName()}
	for n := range g.retired {
		names = append(names, retiredName(g.number, n))
	}
	return names
}

// beginGeneration creates a file of marks with its first line.
func (a *Archive) beginGeneration(first mark, line []byte) error {
	// Owned fails if the path of the data directory now leads to another directory.
	if err := a.o.Owned(); err != nil {
		return err
	}
	number := a.number + 1
	// A new chain skips at least one number, and begins no lower than the current time. So a file or a scan position
	// from an earlier chain cannot pass for a part of this chain.
	if len(a.generations) == 0 {
		number = max(number+1, uint64(first.Time))
		if err := cmp.Or(a.o.FS.MkdirAll(a.path("")), a.o.SyncDir(a.o.Dir)); err != nil {
			return err
		}
	}
	f, err := a.o.FS.Create(a.path(marksName(number)))
	if err != nil {
		return err
	}
	if _, err := f.WriteAt(line, 0); err != nil {
		return errors.Join(err, f.Close(), a.remove([]string{marksName(number)}))
	}
	a.file = f
	a.number = number
	a.generations = append(a.generations, generation{number: number, first: first})
	return nil
}

// endGeneration makes the last generation durable, if it is open.
func (a *Archive) endGeneration() error {
	f := a.file
	a.file = nil
	if f == nil {
		return nil
	}
	return errors.Join(f.Sync(), f.Close(), a.o.SyncDir(a.path("")))
}

// stage links s into the archive under a temporary name, or copies it if the file system has no links.
func (a *Archive) stage(s *segment.Segment) error {
	name := a.path(stagedName(s.Number))
	if a.o.FS.Link(filepath.Join(a.o.Dir, segment.Name(s.Number)), name) == nil {
		return nil
	}
	f, err := a.o.FS.Create(name)
	if err != nil {
		return err
	}
	_, err = io.Copy(io.NewOffsetWriter(f, 0), io.NewSectionReader(s.File, 0, s.Space))
	return errors.Join(err, f.Sync(), f.Close())
}

// remove deletes files of the archive. It needs no sync, because load discards whatever a crash leaves of a generation.
func (a *Archive) remove(names []string) (err error) {
	if err := a.o.Owned(); err != nil {
		return err
	}
	for _, name := range names {
		if failed := a.o.FS.Remove(a.path(name)); !errors.Is(failed, os.ErrNotExist) {
			err = cmp.Or(err, failed)
		}
	}
	return err
}

// forget resets the state in memory.
func (a *Archive) forget() {
	if a.file != nil {
		_ = a.file.Close() // load checks the contents before they are used again
	}
	a.file = nil
	a.generations = nil
	a.layouts = nil

	a.marker.mu.Lock()
	defer a.marker.mu.Unlock()
	a.removeUnmarked()
}

// clear removes all history, and its directory.
func (a *Archive) clear() error {
	a.forget()
	// With no generations left, trim only resets the status.
	a.trim()
	names, err := a.o.FS.Names(a.path(""))
	if errors.Is(err, os.ErrNotExist) {
		return nil
	}
	// The empty name is the directory itself.
	return cmp.Or(err, a.remove(append(names, "")))
}

// load finds the longest chain of generations that leads to the current segments, and removes all other files.
func (a *Archive) load() {
	a.forget()
	files := a.list()
	newestFirst := a.loadWhole(files)
	newestFirst = a.appendThin(newestFirst, files)

	for _, g := range newestFirst {
		a.generations = append(a.generations, g.generation)
		a.layouts = compactLayouts(slices.Concat(g.layouts, a.layouts))
		a.clock.prepend(g.readings)
		for _, name := range g.names() {
			delete(files.exists, name) // what remains is not in the chain
		}
	}
	slices.Reverse(a.generations)

	// A process that was killed has synced neither its last marks nor the name of a new thin file. Reopen the last
	// generation and end it, which syncs both.
	if len(newestFirst) > 0 {
		a.number = newestFirst[0].number
		a.file, _ = a.o.FS.Open(a.path(marksName(a.number)))
		a.warn(a.endGeneration())
	}
	a.warn(a.remove(slices.Sorted(maps.Keys(files.exists))))
}

// listing is the contents of the directory.
type listing struct {
	exists    map[string]bool     // by file name
	newest    uint64              // the highest number of a file of marks
	retired   map[uint64][]uint32 // by generation: the numbers of its retired segments
	thinStart map[uint64]uint64   // by last generation: the first generation of the widest thin file
}

func (a *Archive) list() listing {
	l := listing{retired: map[uint64][]uint32{}, thinStart: map[uint64]uint64{}, exists: map[string]bool{}}
	// An unreadable directory counts as empty. Writing a mark then fails too, and queries report that error.
	names, _ := a.o.FS.Names(a.path(""))
	for _, name := range names {
		l.exists[name] = true

		var g uint64
		var n uint32
		_, _ = fmt.Sscanf(name, "%d-%d", &g, &n)
		if name == retiredName(g, n) {
			l.retired[g] = append(l.retired[g], n)
		} else if name == marksName(g) {
			l.newest = max(l.newest, g)
		} else if first, last, ok := parseThinName(name); ok {
			l.thinStart[last] = min(first, cmp.Or(l.thinStart[last], first))
		}
	}
	return l
}

// loadedGeneration is a generation, with those contents of its marks that the archive keeps in lists of its own.
type loadedGeneration struct {
	generation
	layouts  []history.Layout // the cluster maps that the node used
	readings []history.ClockReading
}

// loadWhole loads whole generations, until it reaches one that a thin file has replaced.
func (a *Archive) loadWhole(files listing) (newestFirst []loadedGeneration) {
	sizes := map[uint32]int64{} // of the segments, as they were at the end of the generation being loaded
	for _, s := range a.o.Segments() {
		sizes[s.Number], _ = s.File.Size() // an error shows as a mismatch
	}

	for number := files.newest; files.exists[marksName(number)]; number-- {
		// A crash can leave both a thin file and the generations that it replaces. The thin file is preferred, except
		// at the end of the chain: only a whole generation can be checked against the journal.
		endsChain := len(newestFirst) == 0
		if files.thinStart[number] != 0 && !endsChain {
			break
		}
		g, err := a.loadGeneration(number, files.retired[number])
		if err == nil && g.size == 0 && number == files.newest { // a crash came before its first mark
			continue
		}

		// A mark has a checksum of the segments' sizes. A file without a layout is incomplete: its first mark has one.
		maps.Copy(sizes, g.retired)
		matches := err == nil && len(g.layouts) > 0 && g.last.Sizes == sumSizes(sizes, g.last.Segment)
		if !matches || endsChain && !a.onlyAppendedSince(g.last) {
			a.o.Log.Warn("removing history that does not match the journal", "file", a.path(marksName(number)), "err", err)
			break
		}
		newestFirst = append(newestFirst, g)
	}
	return newestFirst
}

// onlyAppendedSince reports whether the segment that was active at m, and all later ones, are as they were written.
func (a *Archive) onlyAppendedSince(m mark) (ok bool) {
	for _, s := range a.o.Segments() {
		// A segment with an At above 0 is the output of a merge, which covers the segments up to Through.
		if s.Through >= m.Segment && s.At > 0 {
			return false
		}
		if !ok && s.Number == m.Segment {
			ok = sumTail(s, m.Offset) == m.Tail
		}
	}
	return ok
}

// loadGeneration loads a whole generation, whose retired segments have the given numbers.
func (a *Archive) loadGeneration(number uint64, retired []uint32) (g loadedGeneration, err error) {
	g.generation = generation{number: number, retired: map[uint32]int64{}, digests: map[uint32]*digest{}}
	for _, n := range retired {
		f, size, err := a.open(a.path(retiredName(number, n)))
		if err != nil {
			return g, err
		}
		_ = f.Close()
		g.retired[n] = size
	}

	lines, err := a.readMarks(number)
	for i, line := range lines {
		g.size += int64(len(line))
		// Decode only the last mark, and those with a layout or clock readings. The first mark always has a layout.
		needed := i == len(lines)-1 || bytes.Contains(line, []byte(`"layout"`)) || bytes.Contains(line, []byte(`"clock"`))
		if !needed {
			continue
		}
		var m mark
		if err := json.Unmarshal(line, &m); err != nil {
			return g, err
		}

		g.readings = append(g.readings, m.Clock...)
		if m.Layout != nil {
			g.layouts = append(g.layouts, *m.Layout)
			m.Layout = nil
		}
		m.authors = authors{} // they are too large to stay in memory
		if i == 0 {
			g.first = m
		}
		g.last = m
	}
	return g, err
}

// appendThin continues the chain backward with thin files. A thin file was made from the generations just before the
// next one in the chain. That next generation matches the journal, so the thin file needs no such check.
func (a *Archive) appendThin(newestFirst []loadedGeneration, files listing) []loadedGeneration {
	for len(newestFirst) > 0 {
		last := newestFirst[len(newestFirst)-1].number - 1
		first := files.thinStart[last]
		if first == 0 {
			break
		}

		name := a.path(thinName(first, last))
		f, size, err := a.open(name)
		var index *thinIndex
		if err == nil {
			index, err = readThinIndex(f, size)
			_ = f.Close() // it was only read
		}
		if err != nil {
			a.o.Log.Warn("removing history that cannot be read", "file", name, "err", err)
			break
		}
		g := loadedGeneration{index.generation(first, size), index.Layouts, slices.Clone(index.Clock)}
		newestFirst = append(newestFirst, g)
	}
	return newestFirst
}

// jsonLine encodes a struct as a line of the archive's files: its closing brace is preceded by a checksum.
func jsonLine(object any) []byte {
	text, _ := json.Marshal(object) // all its parts have been read from JSON, or are numbers and text
	return segment.EndLine(text[:len(text)-1], 0)
}

// readMarks returns the lines of a file of marks, up to the first that is torn or damaged.
func (a *Archive) readMarks(number uint64) (lines [][]byte, err error) {
	text, err := a.readFile(marksName(number))
	for line := range bytes.Lines(text) {
		if _, err := segment.Checked(line[:len(line)-1]); err != nil {
			break
		}
		lines = append(lines, line)
	}
	return lines, err
}

// markParts returns in how many parts the marks of g are read.
func (g *generation) markParts() int {
	if g.thin != nil {
		return len(g.thin.Marks)
	}
	return 1
}

// decodeMarks returns one part of the marks of g.
func (a *Archive) decodeMarks(g *generation, part int) ([]mark, error) {
	if g.thin == nil {
		lines, err := a.readMarks(g.number)
		marks := make([]mark, len(lines))
		for i := 0; err == nil && i < len(lines); i++ {
			err = json.Unmarshal(lines[i], &marks[i])
		}
		return marks, err
	}

	f, _, err := a.open(a.path(g.fileName()))
	if err != nil {
		return nil, err
	}
	defer f.Close()
	marks, err := g.thin.Marks[part].readMarks(f)
	if err != nil {
		return nil, errDamaged(a.path(g.fileName()), err)
	}
	return marks, nil
}

// readFile returns the contents of a file of the archive. With an error, it returns what it could read.
func (a *Archive) readFile(name string) ([]byte, error) {
	f, size, err := a.open(a.path(name))
	if err != nil {
		return nil, err
	}
	defer f.Close()
	return io.ReadAll(io.NewSectionReader(f, 0, size))
}

func (a *Archive) open(name string) (f segment.File, size int64, err error) {
	if f, err = a.o.FS.Open(name); err != nil {
		return nil, 0, err
	}
	if size, err = f.Size(); err != nil {
		return nil, 0, errors.Join(err, f.Close())
	}
	return f, size, nil
}

// compactLayouts drops each layout that repeats the one before it. Such repetitions occur because every file of marks
// begins with a layout.
func compactLayouts(layouts []history.Layout) []history.Layout {
	return slices.CompactFunc(layouts, func(a, b history.Layout) bool { return sameMaps(a.Maps, b.Maps) })
}
