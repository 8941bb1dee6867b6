package importer

import (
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
