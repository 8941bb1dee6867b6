package client

import (
	"bytes"
	"encoding/csv"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
)

const (
	columnKey   = "key"
	columnValue = "value"

	mostTitles = 20     // lines that may stand above the names of the columns
	separators = ",;\t" // of cells
)

// findColumns reads up to the line that names the columns. What stands above it is a title.
func (t *table) findColumns() error {
	var titles []string
	for len(titles) < mostTitles {
		text, err := t.in.ReadSlice('\n')
		if err != nil && !errors.Is(err, io.EOF) && len(text) < readAhead {
			return err
		}
		line := string(bytes.TrimRight(text, "\r\n"))
		t.above++
		for _, separator := range separators {
			cells := cellsOf(line, separator)
			if known, wrong := t.areColumns(cells); wrong != nil {
				t.line = t.above
				return wrong
			} else if known {
				t.begin(separator, strings.Contains(line, string(separator)+" "))
				return nil
			}
		}
		if titles = append(titles, line); err != nil {
			break
		}
	}
	return t.noColumns(titles)
}

// begin reads the rows. Where there is a blank behind each separator above, it is none of a cell's.
func (t *table) begin(separator rune, blanks bool) {
	t.room = &io.LimitedReader{R: t.in}
	t.rows = csv.NewReader(t.room)
	t.rows.Comma, t.rows.FieldsPerRecord, t.rows.TrimLeadingSpace = separator, -1, blanks && separator != '\t'
}

// cellsOf are those of a single line, without the blanks around them.
func cellsOf(line string, separator rune) []string {
	in := csv.NewReader(strings.NewReader(line))
	in.Comma, in.LazyQuotes, in.TrimLeadingSpace = separator, true, separator != '\t'
	cells, _ := in.Read()
	for i := range cells {
		cells[i] = strings.TrimSpace(cells[i])
	}
	return cells
}

// areColumns takes cells that name the columns. The error says why the rows below such names cannot be read.
func (t *table) areColumns(cells []string) (bool, error) {
	names := slices.DeleteFunc(slices.Clone(cells), func(c string) bool { return c == "" })
	if t.key == nil {
		for i, c := range cells {
			cells[i] = strings.ToLower(c)
		}
		if !slices.Contains(cells, columnKey) || !slices.Contains(cells, columnValue) {
			return false, nil
		}
		if len(names) > 2 {
			return false, fmt.Errorf("the columns are %s, and only key and value are wanted: take out the others, or "+
				"store each row as a JSON object with --key %s", strings.Join(names, ", "), names[0])
		}
	} else if !slices.Contains(cells, *t.key) || len(names) < 2 {
		return false, nil
	}
	slices.Sort(names)
	if len(slices.Compact(names)) < len(names) {
		return false, errors.New("two columns have one name")
	}
	t.columns = cells
	return true, nil
}

// noColumns says what the lines are in which no columns are named as it is wanted.
func (t *table) noColumns(lines []string) error {
	t.line = 1 + max(0, slices.IndexFunc(lines, isFilled))
	text := []byte(strings.TrimLeft(strings.Join(lines[t.line-1:], "\n"), " \t"))
	if err := adviceOn(text, formats[:]); err != nil {
		return err
	}
	if err := checkUTF8(text); err != nil {
		return err
	}
	for i := range len(lines) - 1 {
		for _, separator := range separators {
			names := cellsOf(lines[i], separator)
			if len(names) < 2 || len(cellsOf(lines[i+1], separator)) != len(names) {
				continue
			}
			t.line = i + 1
			columns := strings.Join(names, ", ")
			if t.key != nil {
				return fmt.Errorf("no column is called %q; there are %s", *t.key, columns)
			}
			return fmt.Errorf("this is a table with the columns %s, and key and value are wanted; --key %s stores each row "+
				"as a JSON object", columns, names[0])
		}
	}
	return notItems(text)
}
