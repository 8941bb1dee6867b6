package client

import (
	"encoding/json"
	"slices"
	"strconv"
	"time"
	"unicode/utf8"

	"dht/client/internal/importer"
	"dht/events"
)

// Item is a key with its value and metadata. [Client.Dump] and [Read] yield items, and [Client.LoadItems] and
// [Client.PutMany] store them, ignoring Version and Node. Its JSON encoding is one line of a dump.
type Item struct {
	Key     []byte
	Value   []byte
	Version events.Version
	Expires int64 // expiry time in Unix milliseconds; 0 means never
	Node    string

	ttl time.Duration // set if the file gave a TTL; Expires is then based on the local clock
}

// itemJSON is the JSON form of an Item.
type itemJSON struct {
	Key     *string        `json:"key,omitempty"`
	Key64   []byte         `json:"key64,omitempty"`
	Value   *string        `json:"value,omitempty"`
	Value64 []byte         `json:"value64,omitempty"`
	Expires int64          `json:"expires,omitempty"`
	Version events.Version `json:"version,omitzero"`
	Node    string         `json:"node,omitempty"`
}

// MarshalJSON encodes the item as one line of a dump. A key or value that is not valid UTF-8 is written in base64, in
// the field key64 or value64.
func (i Item) MarshalJSON() ([]byte, error) {
	if !isPlain(i.Key) || !isPlain(i.Value) || !isPlain([]byte(i.Node)) {
		return json.Marshal(i.toJSON())
	}

	// The result is the same, but package json would take a sixth of the time of dht dump.
	const usualRest = 128 // bytes of a line besides its key and value
	line := make([]byte, 0, len(i.Key)+len(i.Value)+usualRest)
	line = append(append(line, `{"key":"`...), i.Key...)
	line = append(append(line, `","value":"`...), i.Value...)
	line = append(line, '"')
	if i.Expires != 0 {
		line = strconv.AppendInt(append(line, `,"expires":`...), i.Expires, 10)
	}
	if !i.Version.IsZero() {
		line, _ = i.Version.AppendText(append(line, `,"version":"`...)) // it never fails
		line = append(line, '"')
	}
	if i.Node != "" {
		line = append(append(line, `,"node":"`...), i.Node...)
		line = append(line, '"')
	}
	return append(line, '}'), nil
}

// isPlain reports whether text is ASCII in which package json would escape nothing.
func isPlain(text []byte) bool {
	return !slices.ContainsFunc(text, func(c byte) bool {
		return c < ' ' || c > '~' || c == '"' || c == '\\' || c == '<' || c == '>' || c == '&'
	})
}

func (i Item) toJSON() itemJSON {
	out := itemJSON{Expires: i.Expires, Version: i.Version, Node: i.Node}
	out.Key, out.Key64 = textOrBytes(i.Key)
	out.Value, out.Value64 = textOrBytes(i.Value)
	return out
}

func textOrBytes(b []byte) (*string, []byte) {
	if !utf8.Valid(b) {
		return nil, b
	}
	text := string(b)
	return &text, nil
}

// UnmarshalJSON decodes one line of a dump. It rejects unknown and duplicate fields.
func (i *Item) UnmarshalJSON(b []byte) error {
	item, err := importer.ParseItem(b)
	if item != nil {
		*i = importedItem(item)
	}
	return err
}

func importedItem(i *importer.Item) Item {
	return Item{Key: i.Key, Value: i.Value, Version: i.Version, Expires: i.Expires, Node: i.Node, ttl: i.TTL}
}
