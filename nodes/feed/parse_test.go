package feed

import (
	"bytes"
	"encoding/json"
	"reflect"
	"testing"
	"time"

	"dht/events"
)

func FuzzParseWrites(f *testing.F) {
	next := events.NewClock(time.Now).Next
	m := Message{Node: votesField, Stream: next(), Seq: 7, Streams: 2, Votes: []Vote{
		{ID: next(), Type: events.EventDelete, Key: []byte("\xff"), Version: next()},
		{ID: next(), Type: events.EventPut, Key: []byte("k"), Version: next(), Expires: 1, Bytes: 20,
			Touch: true, Ballot: next(), Owners: 3, Sent: true},
	}}
	text := bytes.TrimSpace(m.Encode())
	if got, ok := parseWrites(text); !ok || !reflect.DeepEqual(got, m) {
		f.Fatalf("%s is parsed as %+v, %v", text, got, ok)
	}
	for i := range text {
		f.Add(append(bytes.Clone(text[:i]), text[i+1:]...))
	}
	f.Fuzz(func(t *testing.T, text []byte) {
		got, ok := parseWrites(text)
		var want Message
		// Like a repeated field, invalid JSON such as a leading zero has no defined meaning.
		if !ok || !json.Valid(text) || bytes.Count(text, []byte("[{")) > 1 {
			return
		}
		if err := json.Unmarshal(text, &want); err != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("%s is parsed as %+v, want %+v, %v", text, got, want, err)
		}
	})
}
