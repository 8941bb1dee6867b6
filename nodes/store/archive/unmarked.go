package archive

import (
	"bytes"
	"cmp"
	"encoding/json"
	"slices"

	"dht/nodes/store/segment"
)

const (
	unmarkedName     = "unmarked"
	maxUnmarkedBytes = 8 << 20 // bounds the file on a node that cannot write marks
)

// unmarkedLog is a file that saves who wrote the newest lines of the journal. Authors are normally saved by the next
// [mark], a periodic note of where the journal ended at what time. A process that is killed before that mark would lose
// them. So the file gets an entry for each batch that has a write of a dht command. The authors are encoded as runs,
// which are consecutive lines with one author; see authors.go.
//
// The file is never synced. Each entry is written before its batch, and counts only if the batch has reached the
// journal. To show that, the entry has the position at which the batch ends, and a checksum of the batch's last bytes,
// called its tail. After a mark, new entries overwrite the file from its start.
type unmarkedLog struct {
	file segment.File // nil if there is none
	size int64        // 0 after a mark: the log starts over with the next entry
	end  place        // of the last entry
	tail uint32       // of the last entry
}

// unmarkedEntry has the authors of the lines up to the end of a batch.
type unmarkedEntry struct {
	place
	Tail uint32 `json:"tail"` // see sumTail
	authors
}

func (e unmarkedEntry) line() []byte {
	text, _ := json.Marshal(e) // text and numbers cannot fail
	// EndLine adds a checksum field, and closes the object again.
	return segment.EndLine(text[:len(text)-1], 0)
}

// saveUnmarked adds an entry with marker.runs from index first on, for a batch that will end at end. tail is the
// checksum of that batch's last bytes. The caller holds marker.mu.
func (a *Archive) saveUnmarked(first int, end place, tail uint32) {
	m := &a.marker
	log := &m.unmarked
	// Since is 0 while there is no history.
	if a.Status().Since == 0 || log.size > maxUnmarkedBytes {
		return
	}

	if log.file == nil {
		// Owned fails if the path no longer leads to the journal's directory. The file must not be created elsewhere.
		if a.o.Owned() != nil {
			return
		}
		file, err := a.o.FS.Create(a.path(unmarkedName))
		if err != nil {
			return // the next mark reports a failing disk
		}
		log.file = file
	}

	var text []byte
	// This entry overwrites the file from its start, so it must have all runs that no mark has saved.
	if log.size == 0 {
		first = 0
		// The new batch may never be stored, and its entry is then ignored. The runs of the entries that it overwrites
		// would be lost with it, so they are repeated first, in an entry for the previous batch.
		if earlier := m.runs[:m.runs.countBefore(log.end)]; len(earlier) > 0 {
			text = unmarkedEntry{log.end, log.tail, earlier.encode()}.line()
		}
	}
	text = append(text, unmarkedEntry{end, tail, m.runs[first:].encode()}.line()...)

	// If the write fails, the next entry takes its place.
	if _, err := log.file.WriteAt(text, log.size); err == nil {
		log.size += int64(len(text))
		log.end = end
		log.tail = tail
	}
}

// removeUnmarked removes the log. The caller holds marker.mu.
func (a *Archive) removeUnmarked() {
	if file := a.marker.unmarked.file; file != nil {
		_ = cmp.Or(file.Close(), a.remove([]string{unmarkedName})) // after a failure, the next start removes it
	}
	a.marker.unmarked = unmarkedLog{}
}

// readUnmarked returns the runs that an earlier process has saved for the batches that the journal has.
func (a *Archive) readUnmarked() (rs runs) {
	text, _ := a.readFile(unmarkedName) // the file may be absent, and each entry has a checksum

	// Keep the entries that are intact, and whose batches have reached the journal.
	byNumber := map[uint32]*segment.Segment{}
	for _, s := range a.o.Segments() {
		byNumber[s.Number] = s
	}
	var entries []unmarkedEntry
	for line := range bytes.Lines(text) {
		var e unmarkedEntry
		if _, err := segment.Checked(line[:len(line)-1]); err != nil || json.Unmarshal(line, &e) != nil {
			continue
		}
		if s := byNumber[e.Segment]; s != nil && sumTail(s, e.Offset) == e.Tail {
			entries = append(entries, e)
		}
	}

	// The file is overwritten from its start, so older entries may follow newer ones.
	slices.SortFunc(entries, func(a, b unmarkedEntry) int {
		return cmp.Or(cmp.Compare(a.Segment, b.Segment), cmp.Compare(a.Offset, b.Offset))
	})

	// Entries overlap, and the later one wins. The lines after an entry's batch have no known author.
	for _, e := range entries {
		for _, r := range e.decode() {
			rs = rs[:rs.countBefore(r.place)].with(r.place, r.author)
		}
		rs = rs.with(e.place, "")
	}
	return rs
}
