package client

import (
	"bufio"
	"encoding/csv"
	"errors"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"

	"dht/events"
	"dht/events/jsontext"
)

// table is a text of rows, as spreadsheets save them: CSV, with commas, semicolons or tabs. What stands in a cell stays
// as it is: what looks like a number may be a telephone's.
type table struct {
	in        *bufio.Reader
	options   *ReadOptions
	keyColumn string // the column under whose cells whole rows go; empty where the columns are key and value
	line      int    // on which the last row begins
	above     int    // lines above the first row
	columns   []string
	numbered  bool        // the first column has no name, like the row numbers that pandas and R write
	rows      *csv.Reader // nil until the columns are known
	room      *io.LimitedReader
	notYAML   bool // a line may be the header even if it looks like YAML
}

func (t *table) place() int { return max(t.line, 1) }

// waits is false: no row depends on the next one.
func (t *table) waits() bool { return false }

func (t *table) next() ([]Item, error) {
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
		if err := t.checkRow(cells); err != nil {
			return nil, err
		}
		if t.keyColumn != "" {
			return t.options.keyedObject(t.keyColumn, t.object(cells))
		}
		item, err := t.item(cells)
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

func (t *table) checkRow(cells []string) error {
	for i, cell := range cells {
		switch {
		case i < len(t.columns) && t.columns[i] != "", !isFilled(cell):
		case i > 0:
			return fmt.Errorf("%q stands in no column: write \" around a cell that has the separator in it", cell)
		case !t.numbered:
			t.numbered = true
			t.options.warn("skipped the first column, which has no name")
		}
	}
	return checkUTF8([]byte(strings.Join(cells, " ")))
}

// object returns a row as a JSON object of strings.
func (t *table) object(cells []string) (object []byte) {
	for i, name := range t.columns {
		if name == "" {
			continue
		}
		cell := "" // spreadsheets leave out empty ones at the end
		if i < len(cells) {
			cell = cells[i]
		}
		object = append(jsontext.AppendString(append(object, ','), []byte(name)), ':')
		object = jsontext.AppendString(object, []byte(cell))
	}
	object[0] = '{'
	return append(object, '}')
}

// item returns the item in a row of a table with the columns key and value.
func (t *table) item(cells []string) (item Item, err error) {
	if len(cells) <= max(slices.Index(t.columns, columnKey), slices.Index(t.columns, columnValue)) {
		return item, errors.New("the row has a key and no value, or a value and no key")
	}
	for i, cell := range cells[:min(len(cells), len(t.columns))] {
		switch name := t.columns[i]; {
		case name == columnKey:
			item.Key = []byte(cell)
		case name == columnValue:
			item.Value = []byte(cell)
		case name != columnTTL && name != columnExpires, !isFilled(cell):
		case item.Expires != 0:
			err = errors.New("the row has both ttl and expires: leave one empty")
		case name == columnTTL:
			err = item.parseTTL(strings.TrimSpace(cell))
		default:
			item.Expires, err = milliseconds([]byte(strings.TrimSpace(cell)))
		}
		if err != nil {
			return item, err
		}
	}
	return item, checkItem(item)
}

// parseTTL sets the item's TTL from a number of seconds, or a duration with its unit.
func (i *Item) parseTTL(cell string) error {
	text := strings.TrimSuffix(strings.TrimSuffix(cell, ".00"), ".0") // of a spreadsheet's number format
	switch n, err := strconv.ParseInt(text, 10, 64); {
	case err != nil:
	case n == noTTL:
		return nil
	case n == goneTTL:
		i.Expires = 1
		return nil
	case n >= 1e9: // 31 years
		return fmt.Errorf("ttl %s looks like an expiry time: write seconds from now, or milliseconds since 1970 in a "+
			"column expires", cell)
	default:
		text += "s"
	}
	ttl, err := events.ParseDuration(text)
	if err != nil || ttl <= 0 {
		return fmt.Errorf("invalid ttl %q: write whole seconds above 0 or a duration such as 7d, or nothing for no TTL", cell)
	}
	i.setTTL(ttl)
	return nil
}

// crlfKeeper doubles the CR of each CRLF between quotes, because package csv removes one.
type crlfKeeper struct {
	in              *bufio.Reader
	quoted, afterCR bool
}

func (k *crlfKeeper) Read(p []byte) (n int, err error) {
	for ; n < len(p) && (n == 0 || k.in.Buffered() > 0); n++ {
		c, err := k.in.ReadByte()
		if err != nil {
			return n, err
		}
		if c == '\n' && k.quoted && k.afterCR {
			_ = k.in.UnreadByte()
			p[n], k.afterCR = '\r', false
			continue
		}
		p[n], k.afterCR, k.quoted = c, c == '\r', k.quoted != (c == '"')
	}
	return n, nil
}
