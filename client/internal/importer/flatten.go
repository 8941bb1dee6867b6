package importer

import (
	"encoding/json"
	"fmt"
	"strconv"

	"dht/events"
)

// flattener turns the scalars of nested JSON into items whose keys are their paths: db/host, servers/0.
//
// Some exports, such as a Kubernetes Secret, have values that are base64 or encrypted. Those values are not decoded.
// The field encoded holds the warning about the first such object.
type flattener struct {
	items   []Item
	skipped []string        // paths of nulls, and of empty objects and arrays
	encoded string          // a warning about the first values that an export has encoded
	seen    map[string]bool // the keys of items
	bytes   int             // the total length of the paths; see maxFlattened
}

// maxFlattened limits the total length of the paths in one object. Each path repeats the names of all its parents, so
// the paths can be far longer than the input.
const maxFlattened = 16 * maxObject

// flatten returns the items in fields, with prefix before each key.
func flatten(prefix string, fields []field) (*flattener, error) {
	fl := &flattener{seen: map[string]bool{}}
	return fl, fl.addAll(prefix, fields)
}

func (fl *flattener) addAll(prefix string, fields []field) error {
	if fl.encoded == "" {
		fl.encoded = encodingWarning(prefix, fields)
	}

	for _, f := range fields {
		if err := fl.add(prefix+f.name, f); err != nil {
			return err
		}
	}
	return nil
}

func (fl *flattener) add(path string, f field) error {
	fl.bytes += len(path)
	if fl.bytes > maxFlattened {
		return fmt.Errorf("the keys of one object take more than %d MiB: split the file", maxFlattened>>20)
	}

	if !f.isScalar() {
		if len(path) > events.MaxKey {
			return fmt.Errorf("values are nested so deeply, or under such long names, "+
				"that their keys would exceed %d bytes", events.MaxKey)
		}

		children, err := f.children()
		if len(children) == 0 {
			fl.skipped = append(fl.skipped, path)
			return err
		}
		return fl.addAll(path+"/", children)
	}

	item := Item{Key: []byte(path)}
	err := checkItem(item)
	if err == nil {
		item.Value, err = f.scalar()
	}
	switch {
	case err != nil:
		return err
	case fl.seen[path]:
		return fmt.Errorf("two values would be stored under %q", path)
	}

	fl.seen[path] = true
	fl.items = append(fl.items, item)
	// The first call of checkItem could check only the key. This one checks the size of the value.
	return checkItem(item)
}

// report warns about what was skipped, or not decoded.
func (fl *flattener) report(o *Options) {
	if fl.encoded != "" {
		o.warn("%s", fl.encoded)
	}

	switch n := len(fl.skipped); {
	case n == 1:
		o.warn("skipped %q, which is null or empty", fl.skipped[0])
	case n > 1:
		o.warn("skipped %q and %d more that are null or empty", fl.skipped[0], n-1)
	}
}

// isScalar reports whether the field holds a string, a number or a boolean.
func (f field) isScalar() bool { return !f.is('{') && !f.is('[') && !f.is('n') }

// scalar returns the text of a string, and a number or boolean as it is written.
func (f field) scalar() ([]byte, error) {
	if !f.is('"') && f.isScalar() {
		return f.value, nil
	}
	text, err := f.text()
	return []byte(text), err
}

// children returns the fields of an object, or the elements of an array named by their indexes.
func (f field) children() (fields []field, err error) {
	if f.is('{') {
		return parseFields(f.value)
	}
	var elements []json.RawMessage
	err = json.Unmarshal(f.value, &elements)
	for i, e := range elements {
		fields = append(fields, field{strconv.Itoa(i), e})
	}
	return fields, err
}
