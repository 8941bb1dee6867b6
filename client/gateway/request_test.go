package gateway

import (
	"errors"
	"reflect"
	"strings"
	"testing"

	"dht/events"
)

var everyField = []string{"key", "prefix", "after", "limit", "values"}

func TestParseRequest(t *testing.T) {
	for message, want := range map[string]request{
		"":     {},
		" \n":  {},
		"{}":   {},
		"null": {},

		`{"prefix":"a", "after":"b", "limit":3, "values":true}`: {Prefix: "a", After: "b", Limit: 3, Values: true},

		`{"key":""}`:                {Key: new("")},
		`{"prefix":"\ud83d\ude00"}`: {Prefix: "😀"},
		`{"\u0070refix":"a"}`:       {Prefix: "a"},
		`{"key64":"/w=="}`:          {Key64: []byte{0xff}},
		`{"key64":"/w==\n"}`:        {Key64: []byte{0xff}},

		`{"x-a":1,"x-a":{"b":1,"b":2},"prefix":"a"}`: {Prefix: "a"},
		`{"limit":null,"other":null}`:                {},
		`{"prefix":"a","prefix":null}`:               {Prefix: "a"},
		`{"prefix":null,"prefix64":"YQ=="}`:          {Prefix64: []byte("a")},
		`{"key":null}`:                               {nullKey: true},
		`{"key64": null}`:                            {nullKey: true},
	} {
		got, err := parseRequest([]byte(message), everyField...)
		if err != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("%s: got %+v, %v; want %+v", message, got, err, want)
		}
	}
}

func TestParseRequest_Refusals(t *testing.T) {
	for message, want := range map[string]string{
		`{"prefix":"a","prefix":"b"}`:      "more than one prefix",
		`{"prefix":"a","\u0070refix":"b"}`: "more than one prefix",
		`{"prefix":"a","prefix64":"YQ=="}`: "more than one prefix",

		`{"prefix":"\ud800"}`:   "as base64",
		`{"key":"\udc00a"}`:     "as base64",
		"{\"prefix\":\"\xff\"}": "as base64",

		`{"Prefix":"a"}`: "the valid fields are",
		`{"X-a":1}`:      "the valid fields are",
		`{"limit64":1}`:  "the valid fields are",

		`{"limit":"1"}`:   `"limit" has the wrong type`,
		`{"limit":1.5}`:   `"limit" has the wrong type`,
		`{"after64":"!"}`: `"after64" has the wrong type`,

		`[]`:            "one JSON object",
		`"a"`:           "one JSON object",
		`{}{}`:          "one JSON object",
		`{"prefix":"a"`: "one JSON object",
		`{"limit":1,}`:  "one JSON object",
		`{null:1}`:      "one JSON object",
	} {
		_, err := parseRequest([]byte(message), everyField...)
		if !errors.Is(err, events.ErrBadRequest) || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want a bad request with %q", message, err, want)
		}
	}
}
