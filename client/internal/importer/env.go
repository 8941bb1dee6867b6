package importer

import (
	"fmt"
	"io"
	"strings"

	"dht/events/textfile"
)

// envFile is the source for a .env file. It is parsed whole, so nothing is yielded from a file with an error.
type envFile struct {
	text    string
	options *Options
	line    int
}

func (e *envFile) lineNumber() int { return max(e.line, 1) }

func (e *envFile) hasBuffered() bool { return false }

func (e *envFile) next() (items []Item, err error) {
	if e.text == "" {
		return nil, io.EOF
	}
	lines, err := textfile.ParseEnv(e.text)
	e.text = ""
	if err != nil {
		e.line = lines[len(lines)-1].Number
		return nil, err
	}
	for _, l := range lines {
		e.line = l.Number
		item := Item{Key: []byte(l.Name), Value: []byte(l.Value)}
		switch {
		case l.Name == "" && strings.HasPrefix(l.Value, "["):
			return nil, fmt.Errorf("%s begins a section: INI and TOML files are not supported", l.Value)
		case l.Name == "":
			e.options.warn("skipped line %d, which is not NAME=VALUE", l.Number)
		default:
			if err := checkItem(item); err != nil {
				return nil, err
			}
			items = append(items, item)
		}
	}
	return items, nil
}
