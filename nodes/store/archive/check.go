package archive

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"

	"dht/nodes/store/segment"
)

// This file verifies an archive, and removes its damaged part. The archive keeps the history of a journal as a chain of
// numbered generations. A generation is a stretch of history between two merges of the journal's segments, and cannot
// be read without all later generations. The archive has three kinds of files:
//
//   - G.marks has the marks of generation G, which record where the journal ended at which time.
//   - G-SEGMENT.jsonl is a retired segment: a file of the journal that a merge has replaced.
//   - FIRST-LAST.thin replaces several old generations, and lacks their most often written keys.

// Damage is the first unreadable line of a file.
type Damage struct {
	File   string
	Line   int // counted from 1
	Offset int64
	Bytes  int64 // 0 where something is missing
	Err    error
}

// generationOf returns the generation to which a file belongs. For a thin file, that is the last of its generations. It
// returns false if name is not that of an archive file.
func generationOf(name string) (g uint64, ok bool) {
	if _, last, ok := parseThinName(name); ok {
		return last, true
	}

	var n uint32
	_, _ = fmt.Sscanf(name, "%d-%d", &g, &n) // the comparison below validates the result
	return g, name == marksName(g) || name == retiredName(g, n)
}

// Check verifies the archive of a data directory that is not in use.
func Check(fs FS, dataDir string) (damage []Damage, err error) {
	dir := filepath.Join(dataDir, DirName)
	names, err := fs.Names(dir)
	if errors.Is(err, os.ErrNotExist) {
		return nil, nil
	} else if err != nil {
		return nil, err
	}

	slices.Sort(names)
	for _, name := range names {
		if _, ok := generationOf(name); !ok {
			continue
		}
		f, err := fs.OpenToRead(filepath.Join(dir, name))
		if err != nil {
			return nil, err
		}
		d := checkFile(f, filepath.Ext(name))
		_ = f.Close() // it was only read
		if d.Err != nil {
			d.File = name
			damage = append(damage, d)
		}
	}
	return damage, nil
}

// checkFile reads a file up to its first damage. Err is nil if there is none.
func checkFile(f segment.File, extension string) Damage {
	size, err := f.Size()
	if err != nil {
		return Damage{Line: 1, Err: err}
	}
	d := Damage{Line: 1}

	// Only a segment has to end with a seal, the line that states the offset at which the segment ends.
	isSegment := extension == ".jsonl"
	complete := !isSegment // a crash may cut off the last mark
	var line segment.Line
	d.Err = segment.ScanLines(f, 0, size, func(off int64, raw []byte, ended bool) (err error) {
		switch {
		case !ended:
			return nil
		case !isSegment:
			_, err = segment.Checked(raw)
		default:
			err = segment.Parse(raw, &line)
		}
		if err != nil {
			d.Bytes = int64(len(raw))
			return err
		}
		if line.Kind == segment.KindSeal && line.Sealed == off {
			complete = true
			return segment.ErrStop
		}
		d.Line++
		d.Offset = off + int64(len(raw)) + 1
		return nil
	})
	if d.Err == nil && !complete {
		d.Err = segment.ErrNoEnd
	}
	if d.Err == nil && extension == ".thin" {
		_, d.Err = readThinIndex(f, size)
	}
	return d
}

// Discard removes the generations with damage. It also removes all older generations, because they depend on those.
func Discard(fs FS, dataDir string, damage []Damage) error {
	var newest uint64
	for _, d := range damage {
		g, _ := generationOf(d.File)
		newest = max(newest, g)
	}
	dir := filepath.Join(dataDir, DirName)
	names, err := fs.Names(dir)
	for _, name := range names {
		if g, ok := generationOf(name); ok && g <= newest {
			err = errors.Join(err, fs.Remove(filepath.Join(dir, name)))
		}
	}
	return err
}
