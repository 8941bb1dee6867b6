package configs

import (
	"errors"
	"fmt"
	"slices"

	"github.com/pelletier/go-toml/v2/unstable"
)

// The checks of a file work on decoded values, which have no positions. So a check attaches the setting to its error,
// and [located] looks up the line afterwards.

// setting identifies a key in a TOML file.
type setting struct {
	table int // index of the [[node]] or [[user]], or topLevel
	key   string
}

const topLevel = -1

// settingError is an error in the value of a setting.
type settingError struct {
	setting
	error
}

func (e settingError) Unwrap() error { return e.error }

// inKey attributes err to a top-level key.
func inKey(key string, err error) error { return inTable(topLevel, key, err) }

// inTable attributes err to a key of the i-th table.
func inTable(i int, key string, err error) error { return settingError{setting{i, key}, err} }

// located prefixes err with the file's name, and with the line of the setting that it is attributed to. For a setting
// that is missing from a table, that is the table's first line.
func located(name string, text []byte, err error) error {
	if at, ok := errors.AsType[settingError](err); ok {
		lines := settingLines(text)
		for _, s := range []setting{at.setting, {at.table, ""}} {
			if line, ok := lines[s]; ok {
				return fmt.Errorf("%s:%d: %w", name, line, err)
			}
		}
	}
	return fmt.Errorf("%s: %w", name, err)
}

// settingLines returns the line of each setting in valid TOML. The empty key denotes the start of a table.
func settingLines(text []byte) map[setting]int {
	var p unstable.Parser
	lines := map[setting]int{}
	// note records the line of n for its key. The first line noted in a table also becomes the table's start. The top
	// level has no start.
	note := func(table int, n *unstable.Node) {
		keys := n.Key()
		keys.Next()
		line := p.Shape(keys.Node().Raw).Start.Line
		for _, s := range []setting{{table, string(keys.Node().Data)}, {table, ""}} {
			if _, known := lines[s]; !known && s != (setting{topLevel, ""}) {
				lines[s] = line
			}
		}
	}

	p.Reset(text)
	table := topLevel
	count := 0
	for p.NextExpression() {
		switch e := p.Expression(); e.Kind {
		case unstable.ArrayTable:
			table = count
			count++
			note(table, e)
		case unstable.Table: // [lost], whose keys are no settings
			// No error is attributed to this index, so the keys of this table are never looked up.
			table = topLevel - 1
		case unstable.KeyValue:
			note(table, e)
			for i, inline := range children(e.Value(), unstable.InlineTable) { // node = [{name = "a"}]
				for _, pair := range children(inline, unstable.KeyValue) {
					note(i, pair)
				}
			}
		}
	}
	return lines
}

// children returns the children of n that have the given kind.
func children(n *unstable.Node, kind unstable.Kind) (list []*unstable.Node) {
	for it := n.Children(); it.Next(); {
		list = append(list, it.Node())
	}
	return slices.DeleteFunc(list, func(c *unstable.Node) bool { return c.Kind != kind })
}
