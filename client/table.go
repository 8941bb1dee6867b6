package client

import (
	"bufio"
	"encoding/csv"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"dht/events/jsontext"
)

// table is a text of rows, as spreadsheets save them: CSV, with commas, semicolons or tabs. What stands in a cell stays
// as it is: what looks like a number may be a telephone's.
type table struct {
	in      *bufio.Reader
	key     *string // the column under whose cells whole rows go; nil where the columns are key and value
	line    int     // on which the last row begins
	above   int     // lines above the first row
	columns []string
	rows    *csv.Reader // nil until the columns are known
	room    *io.LimitedReader
}

func (t *table) place() int { return max(t.line, 1) }

// waits is false: no row depends on the next one.
func (t *table) waits() bool { return false }

func (t *table) next() ([]Item, error) {
	if t.rows == nil {
		if err := t.findColumns(); err != nil {
			return nil, err
		}
	}
	for {
		t.room.N = maxObject
		cells, err := t.rows.Read()
		if err != nil {
			return nil, t.whyNot(err)
		}
		line, _ := t.rows.FieldPos(0)
		t.line = t.above + line
		if !slices.ContainsFunc(cells, isFilled) {
			continue
		}
		item, err := t.item(cells)
		if err == nil {
			err = checkItem(item)
		}
		return []Item{item}, err
	}
}

// whyNot is why a row cannot be read.
func (t *table) whyNot(err error) error {
	var wrong *csv.ParseError
	isWrong := errors.As(err, &wrong)
	if isWrong {
		t.line = t.above + wrong.StartLine
	}
	switch {
	case t.room.N <= 0:
		return fmt.Errorf("a row is at most %d MiB long", maxObject>>20)
	case isWrong:
		return errors.New(`a quote is not closed, or stands within a cell: write "" for it, and " around the cell`)
	}
	return err
}

// isFilled reports whether a cell says something: the fence of a text that was copied does not.
func isFilled(cell string) bool { return strings.TrimSpace(cell) != "" && cell != "```" }

// item is what a row says.
func (t *table) item(cells []string) (item Item, err error) {
	if err := checkUTF8([]byte(strings.Join(cells, " "))); err != nil {
		return item, err
	}
	for len(cells) < len(t.columns) && t.key != nil { // spreadsheets leave out empty ones in the end
		cells = append(cells, "")
	}
	var object []byte
	has := 0
	for i, cell := range cells {
		name := ""
		if i < len(t.columns) {
			name = t.columns[i]
		}
		switch {
		case name == "" && isFilled(cell):
			return item, fmt.Errorf("%q stands in no column: write \" around a cell that has the separator in it", cell)
		case name == "":
			continue
		case t.key == nil && name == columnKey, t.key != nil && name == *t.key:
			item.Key = []byte(cell)
		case t.key == nil:
			item.Value = []byte(cell)
		}
		object = append(jsontext.AppendString(append(object, ','), []byte(name)), ':')
		object = jsontext.AppendString(object, []byte(cell))
		has++
	}
	if t.key != nil {
		object[0] = '{'
		item.Value = append(object, '}')
	} else if has < 2 {
		err = errors.New("the row has a key and no value, or a value and no key")
	}
	return item, err
}
