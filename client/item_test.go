package client_test

import (
	"encoding/json"
	"testing"
	"time"
	"unicode/utf8"

	"dht/client"
	"dht/events"
)

func TestItem_IsEncodedAsByPackageJSON(t *testing.T) {
	type line struct {
		Key     string         `json:"key"`
		Value   string         `json:"value"`
		Expires int64          `json:"expires,omitempty"`
		Version events.Version `json:"version,omitzero"`
		Node    string         `json:"node,omitempty"`
	}
	lines := []line{{Key: "k"}, {"k", "é\u2028", 1, events.LastAt(time.Now()), "mac"}}
	for c := range rune(utf8.RuneSelf) {
		text := "a" + string(c)
		lines = append(lines, line{Key: text, Expires: 17}, line{Key: "k", Value: text, Version: lines[1].Version},
			line{Key: "k", Node: text})
	}

	for _, l := range lines {
		item := client.Item{
			Key:     []byte(l.Key),
			Value:   []byte(l.Value),
			Expires: l.Expires,
			Version: l.Version,
			Node:    l.Node,
		}
		got, err := item.MarshalJSON()
		if want, _ := json.Marshal(l); err != nil || string(got) != string(want) {
			t.Errorf("got %s, %v; want %s", got, err, want)
		}
	}
}
