package events_test

import (
	"errors"
	"strings"
	"testing"

	"dht/events"
)

// TestRequests_Text checks how strings are decoded from the wire format, and encoded into it.
func TestRequests_Text(t *testing.T) {
	for message, want := range map[string]string{
		`{"key":"a\"\\\/\b\f\n\r\t\u0000\u00e9\u20AC"}`: "a\"\\/\b\f\n\r\t\x00é€",
		`{"key":"\ud83d\ude00"}`:                        "😀",
		"{\"key\":\"\x7f\u2028\ufffd\"}":                "\x7f\u2028\ufffd",
		"{\"k\\u0065y\":\"a\"}":                         "a",
		"\t\r\n {\r\n\"key\"\t:\n\"a\" \n}":             "a",
		`{"key64":"YQ=="}`:                              "a",
		`{"key64":"Y\nQ=\r="}`:                          "a", // encoding/base64 ignores line breaks too
		`{"key64":"\u0059Q=="}`:                         "a",
		`{"key":null,"key64":"YQ=="}`:                   "a",
	} {
		var r events.Request
		if rest, err := events.NextRequest([]byte(message), &r); err != nil || string(r.Key) != want || len(rest) > 0 {
			t.Errorf("NextRequest(%q): got key %q, rest %q, %v", message, r.Key, rest, err)
		}
	}
	written := string(events.AppendRequests(nil, events.Request{Key: []byte("a\"\\/\n\b\x00\x7fé\u2028<"), Value: []byte("v")}))
	if want := "{\"key\":\"a\\\"\\\\/\\n\\u0008\\u0000\x7fé\u2028<\",\"size\":1}\nv"; written != want {
		t.Errorf("got %s, want %s", written, want)
	}
}

func TestRequests_RejectsInvalidText(t *testing.T) {
	for _, head := range []string{
		`"key":"\ud83d"`, `"key":"\ud83d\u0041"`, `"key":"\ude00"`, `"key":"\ude00\ud83d"`, `"key":"\ud83dx"`,
		`"key":"\u12"`, `"key":"\u+123"`, `"key":"\U0041"`, `"key":"\u00_1"`,
		`"key":"\'"`, `"key":"\v"`, `"key":"\0"`, `"key":"\`, `"key":"a`, `"key":'a'`, `"key":a`,
		"\"key\":\"\x00\"", "\"key\":\"\x1f\"", "\"key\":\"a\tb\"", "\"key\":\"\\\n\"",
		"\"key\":\"\xff\"", "\"key\":\"\xc0\x80\"", "\"key\":\"\xed\xa0\x80\"", "\"key\":\"\xf4\x90\x80\x80\"",
		"\"key\":\"\\u0041\xff\"", "\"x-\xff\":1",
		`"key64":"YQ"`, `"key64":"YQ="`, `"key64":"YQ== "`, `"key64":"-_8="`, `"key64":1`,
		`"key":"a","key":"a"`, `"key":"a","key64":"YQ=="`, `"value":"a","value64":"YQ=="`,
		`"prefix":"a","prefix64":"YQ=="`, `"id":"a","id64":"YQ=="`,
		`"value":nul`, `"key":nul`, `"key":NULL`,
		`"key":"a",`, `,"key":"a"`, `"key":"a" "id":"b"`, `"key" "a"`, `"key":`, `"key"`, `key:"a"`, `"key":"a"}}`,
	} {
		wantRejected(t, "{"+head+"}")
	}
}

func wantRejected(t *testing.T, message string) {
	t.Helper()
	if reqs, err := events.DecodeRequests([]byte(message)); !errors.Is(err, events.ErrBadRequest) || reqs != nil {
		t.Errorf("DecodeRequests(%s) = %+v, %v; want ErrBadRequest", message, reqs, err)
	}
}

func wantAccepted(t *testing.T, message string) {
	t.Helper()
	if _, err := events.DecodeRequests([]byte(message)); err != nil {
		t.Errorf("%s: %v", message, err)
	}
}

func TestRequests_Numbers(t *testing.T) {
	for text := range strings.FieldsSeq("0 -0 7 1790000000000 9223372036854775807 null") {
		wantAccepted(t, `{"expires":`+text+`}`)
	}
	for text := range strings.FieldsSeq(`-1 -9223372036854775808 9223372036854775808 18446744073709551616
		00 01 -01 +1 1.0 1e3 1E3 .5 0x1 1_000 - "1" true １ ,`) {
		wantRejected(t, `{"expires":`+text+`}`)
	}
	if answers, err := events.DecodeAnswers([]byte(`{"bytes":-7,"owner":-0}`)); err != nil || answers[0].Bytes != -7 {
		t.Errorf("got %+v, %v; want Bytes = -7", answers, err)
	}
}

// An unknown field may hold any JSON value, but it must be valid JSON.
func TestRequests_SkipsUnknownFields(t *testing.T) {
	nested := func(depth int) string { return strings.Repeat("[", depth) + strings.Repeat("]", depth) }
	for _, text := range []string{"0", "-0.5e-7", "1E+9", "99999999999999999999", "true", "false", "null", `""`,
		"[]", "[ ]", "{}", "{ }", `[1,"a",{"b":[null]}]`, `{"a":1,"a":2}`, nested(16)} {
		wantAccepted(t, `{"x-own":`+text+`}`)
		if answers, err := events.DecodeAnswers([]byte(`{"new":` + text + `,"more":true}`)); err != nil || !answers[0].More {
			t.Errorf("unknown field with value %s: got %+v, %v; want it skipped", text, answers, err)
		}
	}
	for _, text := range []string{"01", "1.", ".1", "1e", "--1", "+1", "1-2", "True", "nil", "NaN", "",
		"[1,]", "[,1]", "[1 2]", "{1:2}", `{"a"}`, `{"a":1,}`, "[}", nested(17), "\"\xff\"", `"\ud800"`} {
		wantRejected(t, `{"x-own":`+text+`}`)
		if answers, err := events.DecodeAnswers([]byte(`{"new":` + text + `}`)); !errors.Is(err, events.ErrBadRequest) {
			t.Errorf("unknown field with value %s: got %+v, %v; want ErrBadRequest", text, answers, err)
		}
	}
}
