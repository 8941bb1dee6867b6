package importer_test

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"strings"
	"testing"
	"testing/iotest"

	"dht/client"
	"dht/events"
	"dht/nodes/nodetest/needs"
)

func TestReadItems(t *testing.T) {
	for text, want := range map[string]string{
		"": "",
		`{"key":"a","value":"1"}` + "\n" + `{"key64":"//8=","value64":"AAE=","expires":500000000000,"node":"x"}`: `"a"="1" "\xff\xff"="\x00\x01"@500000000000`,
		"{\n  \"a\": \"1\"\n}\n{\"b\":\"2\"}":           `"a"="1" "b"="2"`,
		`{"a":1,"b":true}`:                              `"a"="1" "b"="true"`,
		`{"value":"x"}`:                                 `"value"="x"`,
		"\ufeff{\"a\":\"1\"}\r\n\ufeff{\"b\":\"\"}\r\n": `"a"="1" "b"=""`,
		`{"b":"}{\"","a":"\\"} {} {"c":"1"}`:            `"b"="}{\"" "a"="\\" "c"="1"`,
		`{"value":"","key":"k","version":"01a202b6-40f4-7000-af03-6a614a4431ec"}`: `"k"=""`,
		`{"\ud83d\ude00":"\\ud800"}`:             `"😀"="\\ud800"`,
		`{"key":"a","value":"` + "\ufffd" + `"}`: `"a"="` + "\ufffd" + `"`,
	} {
		var got []string
		for item, err := range client.Read(strings.NewReader(text), client.ReadOptions{}) {
			if err != nil {
				t.Errorf("%s: %v", text, err)
			}
			line := fmt.Sprintf("%q=%q", item.Key, item.Value)
			if item.Expires != 0 {
				line += fmt.Sprint("@", item.Expires)
			}
			got = append(got, line)
		}
		if all := strings.Join(got, " "); all != want && fmt.Sprint(len(got), " items") != want {
			t.Errorf("%s is read as %s, want %s", text, all, want)
		}
	}
}

func TestReadItems_Refuses(t *testing.T) {
	t.Parallel()
	for text, want := range map[string]string{
		`{"a":null}`:       `the value of "a" is null, not a string`,
		`{"b":"x","a":{}}`: `the value of "a" is an object, not a string`,
		`{"a":["x"]}`:      `the value of "a" is an array, not a string`,
		`{"key":"a","value":"b","type":"string"}`:                                 `"type" is not a dump field`,
		`{"key":"k2","value":"v","ttl":3600}`:                                     `"ttl" is not a dump field`,
		`{"a":"1","key":"2"}`:                                                     `"a" is not a dump field`,
		`{"key":"a","value":"b","Value":"c"}`:                                     `"Value" is not a dump field`,
		`{"Key":"a","Value":"b","Kind":"c"}`:                                      `to store a key called Key write {"key":"Key","value":…}`,
		`{"key":"a"}`:                                                             "it has a key but no value",
		`{"key64":"YQ==","key":"a","value":"b"}`:                                  "it has both key and key64",
		`{"key":"a","value":"b","value64":""}`:                                    "it has both value and value64",
		`{"key":"a","value":null}`:                                                `"value" is null, not a string`,
		`{"key":7,"value":"b"}`:                                                   `"key" is a number, not a string`,
		`{"key":"a","value":"b","expires":"soon"}`:                                `expires is milliseconds since 1970: write a whole number`,
		`{"key":"a","value":"b","expires":-1}`:                                    "expires is milliseconds",
		`{"key":"a","value":"b","expires":1.5}`:                                   "expires is milliseconds",
		`{"key":"a","value":"b","expires":null}`:                                  "expires is milliseconds",
		`{"key":"a","value":"b","version":"1"}`:                                   `invalid version: remove`,
		`{"key":"a","value":"b","node":1}`:                                        `"node" is a number`,
		`{"key":"a","value64":"%"}`:                                               "value64 is not base64",
		`{"key":"a","deleted":true,"crc":"00000000"}`:                             "dht dump --data DIR converts a node's data directory to a dump",
		`{"a":"1","a":"2"}`:                                                       `"a" appears twice`,
		`{"a":"1","\u0061":"2"}`:                                                  `"a" appears twice`,
		`{"key":"a","value":"1","value":"2"}`:                                     `"value" appears twice`,
		"{\"a\":\"1\"}\n\n {\"b\":\"x\ny\"}":                                      "line 3: a string is not closed",
		`{"a":"1"} {"b"`:                                                          "line 1: the file ends within the object that begins here",
		"{\"a\":\"1\"}\n{\"b\" \"2\"}":                                            "line 2: invalid JSON: expected a colon, not a quote, at byte 6 of the object",
		`{"a":` + strings.Repeat("[", 10_000) + strings.Repeat("]", 10_000) + `}`: "nested more than 10,000 levels",
		`{"a":` + strings.Repeat("[", 600) + strings.Repeat("]", 600) + `}`:       "values are nested so deeply",

		`{"a":"1"]`:                         "invalid JSON",
		`{"a":"1"},`:                        "comma between objects outside an array",
		`hello`:                             `begins with {, not with a letter`,
		"\x00\x00":                          "it has a NUL byte",
		"\x01\x01":                          `begins with {, not with "\x01"`,
		"\x1f\x8b\x08":                      "the gzip data is damaged or truncated",
		"\xff\xfe{\x00":                     "the file ends within the object",
		"\xff\xfe{\x00\"\x00\x00\xd8\"\x00": "it has half a character",
		`{"":"1"}`:                          "a key is 1 to 1024 bytes",
		`{"key":"","value":"1"}`:            "a key is 1 to 1024 bytes",
		"{\"u\xff\":\"1\"}":                 "not UTF-8",
		`{"a":"\ud800"}`:                    "half a surrogate pair",
		`{"a":"\ud800\u0041"}`:              "half a surrogate pair",
		`{"a":"\ud800\\\udc00"}`:            "half a surrogate pair",
		`{"\udc00\ud800":"x"}`:              "half a surrogate pair",
		`{"a":"1","b":"` + strings.Repeat("x", events.MaxValue+1) + `"}`: `the value of "b" is 1040385 bytes long`,
	} {
		var items int
		var failed error
		for _, err := range client.Read(strings.NewReader(text), client.ReadOptions{}) {
			if failed = err; err == nil {
				items++
			}
		}
		if !errors.Is(failed, events.ErrBadRequest) || !strings.Contains(failed.Error(), want) || strings.Contains(failed.Error(), "\n") {
			t.Errorf("%.99s: %v, want %s", text, failed, want)
		}
		if first := `{"a":"1"}`; items > 0 != (strings.HasPrefix(text, first)) {
			t.Errorf("%.99s: %d items were read from rejected input", text, items)
		}
	}
}

// endless is a reader of a JSON string that is never closed.
type endless struct{ read int }

func (e *endless) Read(b []byte) (int, error) {
	for i := range b {
		b[i] = 'x'
	}
	if e.read == 0 {
		copy(b, `{"a":"`)
	}
	e.read += len(b)
	return len(b), nil
}

func TestReadItems_IsBounded(t *testing.T) {
	needs.Speed(t)
	in := &endless{}
	for _, err := range client.Read(in, client.ReadOptions{}) {
		if !errors.Is(err, events.ErrBadRequest) || !strings.Contains(err.Error(), "at most 16 MiB long") {
			t.Errorf("got %v, want the 16 MiB limit", err)
		}
	}
	if in.read > 17<<20 {
		t.Errorf("%d bytes were read, want at most 17 MiB", in.read)
	}
}

func TestReadItems_BrokenFile(t *testing.T) {
	torn := errors.New("disk gone")
	var errs []error
	for _, err := range client.Read(io.MultiReader(strings.NewReader("{\"a\":"), iotest.ErrReader(torn)), client.ReadOptions{}) {
		errs = append(errs, err)
	}
	if len(errs) != 1 || !errors.Is(errs[0], torn) || errors.Is(errs[0], events.ErrBadRequest) {
		t.Errorf("got %v, want only the read error and not bad-request", errs)
	}
}

func TestReadObjects(t *testing.T) {
	for text, want := range map[string]string{
		"{\"id\":\"a\", \"n\":1}\r\n{\"n\":{\"id\":2},\"id\":7}": `"a"="{\"id\":\"a\", \"n\":1}" "7"="{\"n\":{\"id\":2},\"id\":7}"`,
		`{"id":"\ud83d\ude00","x":"\ud800"}`:                     `"😀"="{\"id\":\"\\ud83d\\ude00\",\"x\":\"\\ud800\"}"`,
		`{"a":"1"}`:                                              `!the key field "id" is missing`,
		`{"ID":"1"}`:                                             `!the key field "id" is missing`,
		`{"id":null}`:                                            `!the key field "id" is null`,
		`{"id":{"id":"1"}}`:                                      `!the key field "id" is an object`,
		`{"id":"1","id":"2"}`:                                    `!"id" appears twice`,
		`{"id":""}`:                                              `!a key is 1 to 1024 bytes`,
		`{"id":"\ud800"}`:                                        `!half a surrogate pair`,
		`[{"id":"1"}]`:                                           `"1"="{\"id\":\"1\"}"`,
		`{"id":"1","b":nope}`:                                    `!invalid JSON`,
	} {
		var got []string
		for item, err := range client.Read(strings.NewReader(text), client.ReadOptions{Key: "id"}) {
			if err != nil {
				got = append(got, "!"+err.Error())
				continue
			}
			got = append(got, fmt.Sprintf("%q=%q", item.Key, item.Value))
		}
		all := strings.Join(got, " ")
		if refused, ok := strings.CutPrefix(want, "!"); ok && len(got) == 1 && strings.Contains(all, refused) {
			continue
		}
		if all != want {
			t.Errorf("%s is read as %s, want %s", text, all, want)
		}
	}
}

// FuzzReadItems checks that all keys are valid, and that a dictionary is read as the standard library reads it.
func FuzzReadItems(f *testing.F) {
	f.Add(`{"key":"a","value":"1"}`)
	f.Add(`{"a":"1","\ud83d\ude00":"2"}`)
	f.Add(`{ "a" : "}" , "b\"" : "\\" }`)
	f.Fuzz(func(t *testing.T, text string) {
		got, failed := map[string]string{}, false
		for item, err := range client.Read(strings.NewReader(text), client.ReadOptions{}) {
			if err == nil && events.CheckKey(item.Key) != nil {
				t.Fatalf("%q yields the key %q", text, item.Key)
			}
			failed = failed || err != nil
			got[string(item.Key)] = string(item.Value)
		}
		var want map[string]string
		if failed || json.Unmarshal([]byte(text), &want) != nil || want["key"]+want["key64"] != "" ||
			len(want) == 2 && len(got) == 1 && strings.Contains(strings.ToLower(text), `"key"`) { // an entry in any case
			return
		}
		if !maps.Equal(got, want) {
			t.Fatalf("%q is read as %q, want %q", text, got, want)
		}
	})
}
