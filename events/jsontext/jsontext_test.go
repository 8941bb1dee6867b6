package jsontext_test

import (
	"bytes"
	"encoding/json"
	"errors"
	"strings"
	"testing"
	"unicode/utf8"

	"dht/events/jsontext"
)

func TestScanner_WalksAnObject(t *testing.T) {
	s := jsontext.NewScanner([]byte("\n{\"text\":\"a\\u00e9\", \"list\":[\"a\", \"b\"],\"n\": -7,\"yes\":true,\"b\":\"AAE=\"," +
		"\"null\":null,\"other\":{\"x\":[1]}} \r\nrest"))
	var (
		text, b []byte
		list    []string
		n       int64
		yes     bool
	)
	err := s.Object(func(name []byte) (err error) {
		switch string(name) {
		case "text":
			text, err = s.Text()
		case "list":
			list, err = s.Texts()
		case "n":
			n, err = s.Integer()
		case "yes":
			yes, err = s.Boolean()
		case "b":
			b, err = s.Base64()
		case "null":
			if s.Peek() != 'n' || !s.Literal("null") {
				err = errors.New("no null")
			}
		default:
			err = s.Skip()
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	if err := s.EndOfLine(); err != nil || string(s.Rest()) != "rest" {
		t.Errorf("Rest() = %q, %v; want rest", s.Rest(), err)
	}
	if string(text) != "aé" || strings.Join(list, " ") != "a b" || n != -7 || !yes || string(b) != "\x00\x01" {
		t.Errorf("got %q, %q, %d, %v, %q; want the values of the input", text, list, n, yes, b)
	}
}

// An error gives the column and what was expected there.
func TestScanner_NamesTheColumn(t *testing.T) {
	for text, want := range map[string]string{
		`{"a" 1}`:               "column 6 is '1', not ':'",
		`{"a":1`:                "it ends where ',' or '}' is expected",
		`{"a":[1 2]}`:           "column 9 is '2', not ',' or ']'",
		`{"a":tru}`:             "column 6 is 't', not a JSON value",
		`{"a":1.e5}`:            "invalid JSON number at column 6",
		`{"a":"\q"}`:            `the string at column 6 has the unknown escape \q`,
		`{"a":"\ud800"}`:        `the string at column 6 has a bad \u escape`,
		"{\"a\":\"\xff\"}":      "the string at column 6 is not UTF-8",
		"{\"a\":\"line\nline\"": `column 11 is '\n', not part of a string`,

		`{"a":` + strings.Repeat("[", 17): "the value at column 22 is nested more than 16 levels deep",
	} {
		s := jsontext.NewScanner([]byte(text))
		err := s.Object(func([]byte) error { return s.Skip() })
		if err == nil || err.Error() != want {
			t.Errorf("%s: %v, want %s", text, err, want)
		}
	}
}

// Text without escapes is not copied.
func TestScanner_Aliases(t *testing.T) {
	buf := []byte(`"plain"`)
	s := jsontext.NewScanner(buf)
	if text, err := s.Text(); err != nil || &text[0] != &buf[1] {
		t.Errorf("Text() = %q, %v; want a slice of the input", text, err)
	}
	if text, _, ok := jsontext.CutReadable(buf); !ok || &text[0] != &buf[1] || cap(text) != len(text) {
		t.Errorf("CutReadable() = %q, want a slice of the input without spare capacity", text)
	}
}

// FuzzScanner compares the scanner with encoding/json. Apart from the documented differences, both accept the same
// input and return the same strings and numbers.
func FuzzScanner(f *testing.F) {
	for _, seed := range []string{
		`{"key":"a\"\\\/\b\f\n\r\t\u0000\u00e9\ud83d\ude00","n":-12,"x":[1.5e-3,true,null,{}],"y":{"a":[]}}`,
		`{"a":"\ud800"}`, "{\"a\":\"\xff\"}", `{"a":01}`, `{"a":-}`, `{"a":9223372036854775808}`, `{"a":1,}`,
		" {\"\x7f\":\"\u2028\"} ",
		strings.Repeat("[", 17) + strings.Repeat("]", 17),
	} {
		f.Add([]byte(seed))
	}
	f.Fuzz(func(t *testing.T, text []byte) {
		checkValue(t, text)
		checkText(t, text)
		checkInteger(t, text)
	})
}

func checkValue(t *testing.T, text []byte) {
	s := jsontext.NewScanner(text)
	err := s.Skip()
	read := text[:len(text)-len(s.Rest())]
	switch trimmed := bytes.Trim(text, " \t\r\n"); {
	case err == nil && !json.Valid(read):
		t.Errorf("Skip accepted %q, which is not valid JSON", read)
	case err != nil && json.Valid(text) && len(trimmed) == len(text) && depth(text) <= jsontext.MaxDepth &&
		utf8.Valid(text) && !bytes.Contains(text, []byte(`\u`)):
		t.Errorf("Skip rejected the valid JSON %q: %v", text, err)
	}
}

// depth returns an upper bound on the nesting depth of a value.
func depth(text []byte) int { return bytes.Count(text, []byte("[")) + bytes.Count(text, []byte("{")) }

func checkText(t *testing.T, text []byte) {
	s := jsontext.NewScanner(text)
	got, err := s.Text()
	if err != nil {
		return
	}
	read := text[:len(text)-len(s.Rest())]
	var want string
	if err := json.Unmarshal(read, &want); err != nil || string(got) != want {
		t.Errorf("Text(%q) = %q, %v; want %q", read, got, err, want)
	}
}

func checkInteger(t *testing.T, text []byte) {
	s := jsontext.NewScanner(text)
	got, err := s.Integer()
	if err != nil {
		return
	}
	read := text[:len(text)-len(s.Rest())]
	var want int64
	if err := json.Unmarshal(read, &want); err != nil || got != want {
		t.Errorf("Integer(%q) = %d, %v; want %d", read, got, err, want)
	}
}

// FuzzString encodes any text, and decodes it with both this package and encoding/json.
func FuzzString(f *testing.F) {
	for _, seed := range []string{
		"", "plain", "a\"\\/\b\f\n\r\t\x00\x1f\x7f", "é😀\u2028</script>", "\xff", "\xed\xa0\x80",
	} {
		f.Add([]byte(seed))
	}
	f.Fuzz(func(t *testing.T, text []byte) {
		written := jsontext.AppendString([]byte("x"), text)[1:]
		if len(written) != jsontext.StringSize(text) {
			t.Errorf("%q is encoded in %d bytes, but StringSize = %d", text, len(written), jsontext.StringSize(text))
		}
		s := jsontext.NewScanner(written)
		got, err := s.Text()
		if utf8.Valid(text) != (err == nil) || !utf8.Valid(text) && !errors.Is(err, jsontext.ErrNotUTF8) {
			t.Fatalf("%q is encoded as %s and decoded as %q, %v", text, written, got, err)
		}
		var want string
		if err == nil && (json.Unmarshal(written, &want) != nil || want != string(text) || string(got) != want) {
			t.Errorf("%q is encoded as %s and decoded as %q", text, written, got)
		}
		checkReadable(t, text, written)
	})
}

func checkReadable(t *testing.T, text, written []byte) {
	control := func(r rune) bool { return r < ' ' && !strings.ContainsRune("\n\r\t", r) }
	readable := utf8.Valid(text) && !bytes.ContainsFunc(text, control)
	dst := []byte("in front ")
	out, ok := jsontext.AppendReadable(dst, text)
	if ok != readable || !ok && !bytes.Equal(out, dst) {
		t.Fatalf("AppendReadable(%q) = %q, %v", text, out, ok)
	}
	if !ok {
		return
	}
	if string(out) != string(dst)+string(written) {
		t.Errorf("%q: AppendString wrote %s, but AppendReadable wrote %s", text, written, out)
	}
	got, rest, ok := jsontext.CutReadable(append(out[len(dst):], " behind"...))
	if !ok || !bytes.Equal(got, text) || string(rest) != " behind" {
		t.Errorf("CutReadable(%s) = %q, %q, %v; want the original text and the rest", written, got, rest, ok)
	}
}

// FuzzCutReadable checks that CutReadable agrees with encoding/json on valid JSON, and that its result survives a round
// trip through AppendReadable.
func FuzzCutReadable(f *testing.F) {
	for _, seed := range []string{
		`"a\"b" rest`, `"\n\r\t\\"`, `"a\u0041"`, `"\/"`, `"a`, `"\"`, `"\`, "", "a",
		"\"\xff\x00\"", "\"\\n\xff\"",
	} {
		f.Add([]byte(seed))
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		text, rest, ok := jsontext.CutReadable(b)
		if !ok {
			return
		}
		read := b[:len(b)-len(rest)]
		var want string
		if utf8.Valid(read) && json.Unmarshal(read, &want) == nil && want != string(text) {
			t.Errorf("CutReadable(%q) = %q, want %q", read, text, want)
		}
		again, ok := jsontext.AppendReadable(nil, text)
		if same, _, good := jsontext.CutReadable(again); ok && (!good || !bytes.Equal(same, text)) {
			t.Errorf("CutReadable(%q) = %q, which is encoded as %q and decoded as %q", read, text, again, same)
		}
	})
}

const benchHead = `{"key":"key:000000123456","version":"01a3185d-3f76-700e-8842-d8243616cdb4",` +
	`"map":"3-0123456789abcdef","deadline":1790000002000,"size":100}`

// BenchmarkScanner compares the scanner with encoding/json on a head of five fields.
func BenchmarkScanner(b *testing.B) {
	head := []byte(benchHead)
	b.Run("jsontext", func(b *testing.B) {
		b.ReportAllocs()
		for b.Loop() {
			s := jsontext.NewScanner(head)
			err := s.Object(func(name []byte) (err error) {
				switch string(name) {
				case "deadline", "size":
					_, err = s.Integer()
				default:
					_, err = s.Text()
				}
				return err
			})
			if err != nil {
				b.Fatal(err)
			}
		}
	})
	b.Run("encoding/json", func(b *testing.B) {
		b.ReportAllocs()
		for b.Loop() {
			var in struct {
				Key, Version, Map string
				Deadline, Size    int64
			}
			if err := json.NewDecoder(bytes.NewReader(head)).Decode(&in); err != nil {
				b.Fatal(err)
			}
		}
	})
}
