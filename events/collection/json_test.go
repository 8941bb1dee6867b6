package collection_test

import (
	"bytes"
	"encoding/json"
	"slices"
	"testing"

	"dht/events/collection"
)

// examples maps stored values to their display form, or to "" if they are strings.
var examples = map[string]string{
	`{"$dht":"hash","value":{"name":"Ada","pic":"base64:/wA="}}`:   `hash {"name":"Ada","pic":"base64:/wA="}`,
	`{"$dht":"hash","value":{"b":"1","a":"2","b":"3"}}`:            `hash {"b":"3","a":"2"}`,
	`{"$dht":"hash","value":{}}`:                                   `hash {}`,
	` { "$dht": "set", "value": ["a", "base64:YQ==", "\u0000"] } `: `set ["a","base64:AA=="]`,
	`{"$dht":"zset","value":{"c":"Inf","b":"0.10","a":"1e-1"}}`:    `zset {"a":"0.1","b":"0.1","c":"inf"}`,
	`{"$dht":"zset","value":{"a":"1","b":"2","a":"1.7e9"}}`:        `zset {"b":"2","a":"1700000000"}`,

	``:                                     "",
	`{}`:                                   "",
	`{"$dht":"set"}`:                       "",
	`{"value":["a"],"$dht":"set"}`:         "",
	`{"$dht":"list","value":["a"]}`:        "",
	`{"$dht":"hash","value":["a"]}`:        "",
	`{"$dht":"hash","value":{"a":1}}`:      "",
	`{"$dht":"set","value":["a"]}x`:        "",
	`{"$dht":"set","value":[],"value":[]}`: "",
	`{"$dht":"set","value":["base64:?"]}`:  "",
	`{"$dht":"zset","value":{"a":"nan"}}`:  "",
}

func TestDecode(t *testing.T) {
	for value, want := range examples {
		got := ""
		if c, ok := collection.Decode([]byte(value)); ok {
			got = c.String()
		}
		if got != want {
			t.Errorf("%s is decoded as %q, want %q", value, got, want)
		}
	}
}

func FuzzDecode(f *testing.F) {
	for value := range examples {
		f.Add([]byte(value), []byte("base64:"))
	}
	f.Fuzz(func(t *testing.T, value, name []byte) {
		original := bytes.Clone(value)
		c, ok := collection.Decode(value)
		if !ok {
			return
		}
		c.Remove(name)
		c.Put(collection.Element{Name: name})
		encoded := c.Append(nil)
		if !bytes.Equal(value, original) {
			t.Fatalf("the stored value has changed to %q", value)
		}
		if !json.Valid(value) || !json.Valid(encoded) {
			t.Fatalf("%q or %q is not JSON", value, encoded)
		}
		again, ok := collection.Decode(encoded)
		if !ok || again.Kind() != c.Kind() || !slices.EqualFunc(again.Elements(), c.Elements(), sameElement) {
			t.Fatalf("%q is decoded as %v", encoded, again)
		}
		for i, e := range c.Elements() {
			if rank, found := c.Rank(e.Name); !found || rank != i {
				t.Fatalf("element %d of %v has the rank %d", i, c, rank)
			}
		}
	})
}

func sameElement(a, b collection.Element) bool {
	return bytes.Equal(a.Name, b.Name) && bytes.Equal(a.Value, b.Value) && a.Score == b.Score
}
