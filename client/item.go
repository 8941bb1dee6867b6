package client

import (
	"encoding/json"
	"time"
	"unicode/utf8"

	"dht/client/internal/importer"
	"dht/events"
)

// Item is one line of a dump: a key with its value, and where it was.
type Item struct {
	Key     []byte
	Value   []byte
	Version events.Version
	Expires int64 // unix milliseconds; 0 is never
	Node    string

	ttl time.Duration // from the file, where that has no date: Expires then rests on this machine's clock
}

// itemJSON is an Item as it is written: bytes that are not UTF-8 stand as
// base64 under key64 and value64.
type itemJSON struct {
	Key     *string        `json:"key,omitempty"`
	Key64   []byte         `json:"key64,omitempty"`
	Value   *string        `json:"value,omitempty"`
	Value64 []byte         `json:"value64,omitempty"`
	Expires int64          `json:"expires,omitempty"`
	Version events.Version `json:"version,omitzero"`
	Node    string         `json:"node,omitempty"`
}

// MarshalJSON writes one line of a dump.
func (i Item) MarshalJSON() ([]byte, error) {
	out := itemJSON{Expires: i.Expires, Version: i.Version, Node: i.Node}
	out.Key, out.Key64 = textOrBytes(i.Key)
	out.Value, out.Value64 = textOrBytes(i.Value)
	return json.Marshal(out)
}

func textOrBytes(b []byte) (*string, []byte) {
	if !utf8.Valid(b) {
		return nil, b
	}
	text := string(b)
	return &text, nil
}

// UnmarshalJSON reads one line of a dump.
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
