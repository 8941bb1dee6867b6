package events_test

import (
	"bytes"
	"errors"
	"fmt"
	"reflect"
	"strings"
	"testing"

	"dht/events"
)

// Decoders ignore unknown fields, so that nodes of different releases can work together.
func TestDecode_UnknownFields(t *testing.T) {
	info, err := events.EncodeInfo(events.Info{Node: "linux", ID: version, Map: mapID,
		Cluster: events.Cluster{Name: "one", Copies: 1}})
	if err != nil {
		t.Fatal(err)
	}
	event := events.Event{ID: version, Type: events.EventPut, Node: "linux", Key: []byte("a")}
	for name, tt := range map[string]struct {
		message []byte
		decode  func([]byte) (any, error)
	}{
		"answer": {events.AppendAnswers(nil, events.Answer{Node: "linux", Status: events.StatusFound, Value: []byte("v")}),
			func(b []byte) (any, error) { return events.DecodeAnswers(b) }},
		"info": {info, func(b []byte) (any, error) { return events.DecodeInfo(b) }},
		"beat": {events.Beat{Node: "linux", Run: version, Map: mapID}.Message(),
			func(b []byte) (any, error) { return events.DecodeBeat(b) }},
		"event": {event.AppendTo(nil), func(b []byte) (any, error) { return events.DecodeEvent(b) }},
		"request": {events.AppendRequests(nil, events.Request{Key: []byte("a"), Value: []byte("v")}),
			func(b []byte) (any, error) { return events.DecodeRequests(b) }},
	} {
		want, err := tt.decode(tt.message)
		if err != nil {
			t.Fatalf("%s: %v", name, err)
		}
		field := "newer"
		if name == "request" { // a request may have unknown fields only with the prefix x-
			field = "x-newer"
		}
		newer := bytes.Replace(tt.message, []byte("{"), fmt.Appendf(nil, `{%q:{"than":["this",1]},`, field), 1)
		if got, err := tt.decode(newer); err != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("%s: %s is decoded as %+v, %v; want %+v", name, newer, got, err, want)
		}
	}
	// Ignoring a request's field would silently skip what it requests, so the sender gets an error.
	_, err = events.DecodeRequests([]byte(`{"newer":true,"key":"a"}`))
	if !errors.Is(err, events.ErrBadRequest) || !strings.Contains(err.Error(), `"newer"`) {
		t.Errorf("a request with an unknown field: got %v, want ErrBadRequest that names it", err)
	}
}
