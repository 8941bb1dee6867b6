package importer

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"strings"
)

var errQuote = errors.New(`a quote is not closed, or is inside a cell: write it as "" and put " around the cell`)

// rowReader splits CSV or TSV into cells. Unlike encoding/csv it keeps a CRLF within a cell, and can accept the bare
// quotes of TSV without also accepting a quote that is never closed. A bare quote is one in a cell that is not enclosed
// in quotes.
type rowReader struct {
	in        *bufio.Reader
	separator string
	trim      bool // remove spaces before a cell
	escaped   bool // see formatEscaped
	noEscapes bool // refuse a cell that has backslash escapes

	// These fields record what the reader has seen. [table.readRow] derives warnings from them.
	escapeInQuotedCell              bool // backslash escapes, which were kept
	escapeInPlainCell               bool // likewise, in a cell of TSV without quotes
	hasQuotedCell, quoteInPlainCell bool
	isMarked                        bool // the last row began with a byte order mark, and so begins a joined file
	lines                           int  // read so far
	size                            int  // of the current row
}

// read returns the next row, or io.EOF.
func (r *rowReader) read() (cells []string, err error) {
	r.size = 0
	line, err := r.readLine()
	text := strings.TrimLeft(line, byteOrderMark)
	r.isMarked = text != line

	for more := true; more && err == nil; {
		var cell string
		cell, text, err = r.cell(text)
		cells = append(cells, cell)
		text, more = strings.CutPrefix(text, r.separator)
	}
	return cells, err
}

// readLine returns the next line with its line ending, even if it is longer than the buffer.
func (r *rowReader) readLine() (string, error) {
	var line []byte
	for r.lines++; ; {
		part, err := r.in.ReadSlice('\n')
		line = append(line, part...)
		r.size += len(part)
		switch {
		case r.size > maxObject:
			return "", fmt.Errorf("a row is at most %d MiB long", maxObject>>20)
		case errors.Is(err, io.EOF) && len(line) > 0:
			return string(line), nil
		case !errors.Is(err, bufio.ErrBufferFull):
			return string(line), err
		}
	}
}

// cell returns the cell at the start of text, and what follows it.
func (r *rowReader) cell(text string) (cell, rest string, err error) {
	if r.trim {
		text = strings.TrimLeft(text, " \t")
	}
	if r.escaped {
		return r.escapedCell(text)
	}

	r.escapeInQuotedCell = r.escapeInQuotedCell || beginsWithEscapes(text, r.separator)
	if r.escapeInQuotedCell && r.noEscapes {
		return "", "", errEscapes
	}

	// A cell that begins with a quote may turn out not to be enclosed in quotes. It is then read again below, as a
	// plain cell. That is impossible once quotedCell has consumed further lines.
	if start := r.lines; strings.HasPrefix(text, `"`) {
		if cell, rest, err = r.quotedCell(text[1:]); err == nil || r.lines > start {
			r.hasQuotedCell = true
			return cell, rest, err
		}
	}

	// Only TSV may have bare quotes.
	cell, _, _ = strings.Cut(trimLineEnd(text), r.separator)
	r.quoteInPlainCell = r.quoteInPlainCell || strings.Contains(cell, `"`)
	if r.quoteInPlainCell && r.separator != "\t" {
		return "", "", errQuote
	}
	if r.separator == "\t" && resemblesEscapedTSV(cell) {
		r.escapeInPlainCell = true
	}
	return cell, text[len(cell):], nil
}

// quotedCell is like [rowReader.cell] for the text after an opening quote. It reads more lines as needed.
func (r *rowReader) quotedCell(text string) (_, rest string, err error) {
	var cell strings.Builder
	for err == nil {
		part, after, found := strings.Cut(text, `"`)
		cell.WriteString(part)
		switch {
		case !found:
			text, err = r.readLine()
		case strings.HasPrefix(after, `"`):
			cell.WriteByte('"')
			text = after[1:]
		case strings.HasPrefix(after, r.separator), trimLineEnd(after) == "":
			return cell.String(), after, nil
		default:
			err = errQuote
		}
	}
	if errors.Is(err, io.EOF) {
		err = errQuote
	}
	return "", "", err
}

func trimLineEnd(line string) string { return strings.TrimSuffix(strings.TrimSuffix(line, "\n"), "\r") }
