package importer

import (
	"bufio"
	"errors"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

// dht get --prefix prints a key, a tab and a value on each line, and quotes a cell as a Go string where necessary.
// That is the format "escaped". It resembles a table, but CSV and TSV keep backslashes, so reading one as the other
// would change the data. This file reads that format, and recognizes it where the user has not named it.

// errEscapes reports a cell such as "a\nb" in a table without a header.
var errEscapes = errors.New("a quoted cell has backslash escapes: --format escaped decodes them, as needed for " +
	"the output of dht get --prefix; --format csv keeps the backslashes")

// cutEscaped splits off the cell at the start of text, if it is a string in double quotes as Go writes it.
func cutEscaped(text, separator string) (quoted, rest string, found bool) {
	if !strings.HasPrefix(text, `"`) {
		return "", "", false
	}
	quoted, err := strconv.QuotedPrefix(text)
	rest = text[len(quoted):]
	endsCell := strings.HasPrefix(rest, separator) || trimLineEnd(rest) == ""
	return quoted, rest, err == nil && endsCell
}

// beginsWithEscapes reports whether the first cell of text is quoted, and has only valid escapes and at least one.
func beginsWithEscapes(text, separator string) bool {
	quoted, _, found := cutEscaped(text, separator)
	return found && strings.Contains(quoted, `\`)
}

// hasEscapes reports whether a cell in one of the lines has backslash escapes.
func hasEscapes(lines []string, separator string) bool {
	return slices.ContainsFunc(lines, func(line string) bool {
		_, second, _ := strings.Cut(line, separator)
		return beginsWithEscapes(line, separator) || beginsWithEscapes(second, separator)
	})
}

// resemblesEscapedTSV reports whether a cell has backslashes, and each begins an escape of jq's @tsv or a SQL export.
func resemblesEscapedTSV(cell string) bool {
	_, rest, found := strings.Cut(cell, `\`)
	for more := found; more; {
		// The backslash must be followed by another one, or by n, r, t or 0.
		if strings.IndexAny(rest, `\nrt0`) != 0 {
			return cell == `\N` // NULL
		}
		_, rest, more = strings.Cut(rest[1:], `\`)
	}
	return found
}

// escapedCell is [rowReader.cell] for [formatEscaped]. A cell is literal unless it begins with a quote.
func (r *rowReader) escapedCell(text string) (cell, rest string, err error) {
	if !strings.HasPrefix(text, `"`) {
		cell, _, _ = strings.Cut(trimLineEnd(text), r.separator)
		return cell, text[len(cell):], checkUTF8([]byte(cell))
	}
	quoted, rest, found := cutEscaped(text, r.separator)
	if !found {
		return "", "", errors.New("a quote is not closed, or a backslash begins no valid escape")
	}
	if err := checkUTF8([]byte(quoted)); err != nil {
		return "", "", err
	}
	cell, err = strconv.Unquote(quoted)
	return cell, rest, err
}

// errPairs reports input that [resemblesPairs].
var errPairs = errors.New("each line is a key, a tab and a value, as from dht get --prefix: " +
	"--format escaped loads every row; if this is another format, name it with --format")

// resemblesPairs reports whether the buffered lines of r look like the output of dht get --prefix, and could also be
// mistaken for another format. For example, a first key of {user}/name looks like JSON, and a=b like a .env file.
func resemblesPairs(r *bufio.Reader) bool {
	head, _ := r.Peek(r.Buffered())
	text := string(head)
	if !strings.Contains(text, "\t") {
		return false
	}

	// Every complete line must have exactly one tab, and some line must not use it merely to align a setting. aligned
	// matches a tab after a colon, = or comma; a tab before "= ", a comment or the end of the line; and a tab after the
	// opening quote of a value.
	aligned := regexp.MustCompile(`[:=,]\t|\t(= |#|$)|(=|: )\s*["'].*\t`) // a tab as other formats use it
	found := false
	for line := range strings.Lines(text[:strings.LastIndex(text, "\n")+1]) {
		if strings.Count(line, "\t") != 1 || isSpace(line[0]) {
			return false
		}
		found = found || !aligned.MatchString(trimLineEnd(line))
	}

	if !found || beginsWithHeader(text) {
		return false
	}
	// Other input needs no special error, because it cannot be mistaken for JSON, .env or YAML.
	return isBracket(text[0]) || syntaxOf(strings.Split(text, "\n")) != otherSyntax
}

// beginsWithHeader reports whether one of the first lines of text is the header of a table. A header that causes
// an error counts too.
func beginsWithHeader(text string) bool {
	t := &table{in: bufio.NewReaderSize(strings.NewReader(text), readAhead), options: &Options{}, expectsTable: true}
	_, err := t.findColumns()
	return err != nil || t.rows != nil
}
