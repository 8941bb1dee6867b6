package client

import (
	"cmp"
	"fmt"
	"strings"
)

// itemParser makes items of JSON objects. It remembers what tells records from dictionaries, and one database of Redis
// from another.
type itemParser struct {
	before  map[string]string // the last dictionary
	redisDB string
}

func (p *itemParser) items(raw []byte) ([]Item, error) {
	fields, err := fieldsOf(raw)
	if err == nil {
		err = checkText(raw)
	}
	if err != nil {
		return nil, err
	}
	names := map[string]bool{}
	for _, f := range fields {
		names[f.name] = true
	}
	switch {
	case names["db"] && names["key"] && names["type"] && names["value"]:
		return p.redisDump(raw)
	case names["key"] && names["flags"] && names["value"], names["Key"] && names["CreateIndex"]:
		return consulExport(raw)
	case names["kvs"] && names["header"]:
		return etcdRange(raw)
	case names["key"], names["key64"]:
		item, err := entryOf(fields)
		return []Item{item}, err
	}
	return p.dictionary(fields)
}

// dictionary makes an item of each field.
func (p *itemParser) dictionary(fields []field) (items []Item, err error) {
	here := map[string]string{}
	for _, f := range fields {
		if strings.EqualFold(f.name, "key") || strings.EqualFold(f.name, "key64") {
			return nil, fmt.Errorf("it may be an entry or a dictionary: an entry has \"key\" in small letters; "+
				"to store a key called %[1]s write {\"key\":%[1]q,\"value\":…}", f.name)
		}
		if !f.is('"') {
			return nil, fmt.Errorf("the value of %q is %s, not a text; --key FIELD stores whole objects%s", f.name, f.kind(),
				elementsOf(fields))
		}
		text, err := f.text()
		if err != nil {
			return nil, err
		}
		item := Item{Key: []byte(f.name), Value: []byte(text)}
		if err := checkItem(item); err != nil {
			return nil, err
		}
		here[f.name], items = text, append(items, item)
	}
	err, p.before = areRecords(p.before, fields, here), here
	return items, err
}

// elementsOf says how to load the objects of an array that stands within another object.
func elementsOf(fields []field) string {
	for _, f := range fields {
		if f.is('[') && f.value[nextToken(f.value, 1)] == '{' {
			return fmt.Sprintf("; those in it: jq -c '.[%q][]' FILE | dht load -", f.name)
		}
	}
	return ""
}

// areRecords refuses a dictionary that has a name of the one before: they are rows, and each would replace the last
// one. It proposes a field that tells them apart.
func areRecords(before map[string]string, fields []field, here map[string]string) error {
	again, apart := "", ""
	for _, f := range fields {
		value, has := before[f.name]
		if has && again == "" {
			again = f.name
		}
		if has && apart == "" && value != here[f.name] {
			apart = f.name
		}
	}
	if again == "" {
		return nil
	}
	return errRecords{fmt.Errorf("the object before has %q, too, so they are records, of which each would replace the last: "+
		"--key %s stores each whole, under its %[2]s", again, cmp.Or(apart, again))}
}
