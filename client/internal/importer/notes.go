package importer

import (
	"bufio"
	"bytes"
	"io"
	"regexp"
)

// dumpNote matches the notes, such as "dumped 3 keys", that dht dump printed up to release 0.7.0. They became part of a
// dump that went through docker exec -t or ssh -t, which mix the standard error into the output.
//
// Warnings and errors do not match, so that they are not skipped silently: a dump that has one may lack keys. The
// exception is the warning about an empty dump. That warning is the whole file, and would otherwise be loaded as a key
// named warning.
const dumpNote = `^(dumped \d+ keys?` +
	`|as of \d{4}-\d\d-\d\dT[\d:.]+(Z|[+-]\d\d:\d\d), [\dhms]+ ago` +
	`|resolved \d+ keys? of unfinished transactions from this directory alone` +
	`|warning: the dump is empty, because [^\n]*` +
	`|(this is the cluster|no key begins with) "([^"\\]|\\.)*")\r*$`

var dumpNotePattern = regexp.MustCompile(dumpNote)

func isDumpNote(line []byte) bool { return dumpNotePattern.Match(line) }

// skipDumpNote discards the rest of the line, without its newline, if that is a note. It reports whether it was.
func skipDumpNote(in *bufio.Reader) bool {
	line, err := in.Peek(1)
	// Every note begins with a lower-case letter. Test that first, because a stream of JSON objects may have no newline
	// to wait for.
	if err != nil || line[0] < 'a' || line[0] > 'z' {
		return false
	}
	for err == nil && line[len(line)-1] != '\n' {
		line, err = in.Peek(len(line) + 1)
	}

	line = bytes.TrimSuffix(line, []byte("\n"))
	if !isDumpNote(line) {
		return false
	}
	_, _ = in.Discard(len(line)) // it is buffered
	return true
}

// withoutLeadingNotes blanks the notes that precede a dump, which would hide its format. The lines keep their numbers.
func withoutLeadingNotes(in *bufio.Reader) *bufio.Reader {
	var blank []byte
	for skipDumpNote(in) {
		_, _ = in.Discard(1) // fails only at the end of the input
		blank = append(blank, '\n')
	}
	if blank == nil {
		return in
	}
	return bufio.NewReaderSize(io.MultiReader(bytes.NewReader(blank), in), readAhead)
}
