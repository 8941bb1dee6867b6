package importer

import (
	"errors"
	"fmt"
	"slices"
	"strings"
)

// rowColumns decides whether an object in a list is read like a row of a table. If so, it returns the object's field
// names in lower case, with the name of the key's field replaced by "key". So [{"Name":"a","Value":"1"}] is read like
// CSV with the columns Name and Value. It returns nil for other objects, and for the entries of a dump, which have only
// key, value and expires.
func rowColumns(fields []field) []string {
	var columns []string
	isDump := true
	for _, f := range fields {
		columns = append(columns, strings.ToLower(f.name))
		isDump = isDump && slices.Contains([]string{columnKey, columnValue, columnExpires}, f.name)
	}

	at := keyColumn(columns)
	value := slices.Index(columns, columnValue)
	if isDump || at < 0 || value < 0 || hasDuplicates(columns) || !fields[value].isScalar() {
		return nil
	}

	columns[at] = columnKey
	return columns
}

// row converts an object of a list as if it were a row of a table with these columns.
func (p *itemParser) row(columns []string, fields []field) ([]Item, error) {
	cells := make([]string, len(fields))
	for i, f := range fields {
		if !slices.Contains([]string{columnKey, columnValue, columnTTL, columnExpires}, columns[i]) {
			if !slices.Contains(p.skipped, columns[i]) {
				p.skipped = append(p.skipped, columns[i])
				p.options.warn("skipped the field %s", f.name)
			}
			continue
		}

		// A null is an empty cell. As the key it is an error, which scalar reports.
		if f.is('n') && columns[i] != columnKey {
			continue
		}
		cell, err := f.scalar()
		if err != nil {
			return nil, err
		}
		cells[i] = string(cell)
	}

	item, err := rowItem(columns, cells)
	return []Item{item}, err
}

// checkNotPartialRow refuses a dictionary that is meant as a row or an entry, but lacks a field or has one too many. It
// would be stored under keys such as name and value.
func (p *itemParser) checkNotPartialRow(fields []field) error {
	names := fieldNames(fields)
	keys, _ := classifyColumns(names)
	hasValue := len(indexesOf(names, columnValue)) > 0
	isBareName := p.inList() && len(keys) > 0 && !hasValue
	expectsRow := p.inList() || p.hasEntries

	switch {
	case isBareName && p.hasEntries:
		return errors.New("this object of the list has a name, but no value: add one")
	case isBareName:
		p.hasBareName = true
		return nil
	case !hasValue || !expectsRow:
		return nil
	case len(keys) == 0:
		return tentativeError{errors.New(`this object has a value, but no field "name" or "key": add one`)}
	}

	err := fmt.Errorf("this object is not a name with one string or number as its value: %s stores each whole object",
		keyFlag(names[keys[0]]))
	return tentativeError{explainUnknownColumns(err, "field", names)}
}
