package job

import (
	"bytes"
	"testing"
)

var values = []struct {
	value      string
	due, tries int64
	rewritten  string // with due 7 and tries 8; empty if it is no job
}{
	{`{"due":0}`, 0, 0, `{"due":7,"tries":8}`},
	{` { "tries" : 2 , "due" : 5 } `, 5, 2, ` { "tries" : 8 , "due" : 7 } `},
	{`{"due":5,"to":"ann","tries":null}`, 5, 0, `{"due":7,"to":"ann","tries":8}`},
	{"{\"id\":12345678901234567890,\"due\":1.5e3,\"in\":{\"due\":\"\xff\"}}\n\x00raw", 1500, 0,
		"{\"id\":12345678901234567890,\"due\":7,\"tries\":8,\"in\":{\"due\":\"\xff\"}}\n\x00raw"},
	{`{"d\u0075e":-1}{"due":9}`, 0, 0, `{"d\u0075e":7,"tries":8}{"due":9}`},
	{`{"due":1e999,"tries":1e30}`, maxNumber, maxNumber, `{"due":7,"tries":8}`},

	{value: ``},
	{value: `{}`},
	{value: `[{"due":0}]`},
	{value: `{"in":{"due":0}}`},
	{value: `{"due":"2027-01-09"}`},
	{value: `{"due":null}`},
	{value: `{"due":0,"due":1}`},
	{value: `{"due":0,"tries":["a"]}`},
	{value: `{"due":0`},
	{value: `{"due":0,}`},
	{value: `{"due":0,"a":}`},
}

func TestParse(t *testing.T) {
	for _, tt := range values {
		h, isJob := Parse([]byte(tt.value))
		if isJob != (tt.rewritten != "") || h.Due != tt.due || h.Tries != tt.tries {
			t.Errorf("Parse(%q) = %+v, %v", tt.value, h, isJob)
		}
		if !isJob {
			continue
		}
		if got := h.Rewrite([]byte(tt.value), 7, 8); string(got) != tt.rewritten {
			t.Errorf("%q is rewritten as %q, want %q", tt.value, got, tt.rewritten)
		}
	}
}

// A job that was rewritten is a job with the new numbers, and parsing changes no byte.
func FuzzRewrite(f *testing.F) {
	for _, tt := range values {
		f.Add([]byte(tt.value))
	}
	f.Fuzz(func(t *testing.T, value []byte) {
		original := bytes.Clone(value)
		h, isJob := Parse(value)
		if !bytes.Equal(value, original) {
			t.Fatalf("Parse has changed %q to %q", original, value)
		}
		if !isJob {
			return
		}

		rewritten := h.Rewrite(value, 7, 8)
		if again, isJob := Parse(rewritten); !isJob || again.Due != 7 || again.Tries != 8 {
			t.Errorf("%q is rewritten as %q", value, rewritten)
		}
	})
}

func TestPark(t *testing.T) {
	for value, want := range map[string]string{
		`{"failed":3 , "due":0,"tries":3}`:      `{ "failed":7,"tries":3}`,
		`{"due":0,"tries":3, "failed":3}`:       `{"failed":7,"tries":3}`,
		`{"due":0,"tries":3,"failed":"no"}`:     `{"failed":7,"tries":3}`,
		`{"due":0,"tries":3}raw`:                `{"failed":7,"tries":3}raw`,
		`{ "tries":3, "d\u0075e" : 1.5 ,"a":1}`: `{ "tries":3, "failed":7 ,"a":1}`,
	} {
		head, _ := Parse([]byte(value))
		parked := head.Park([]byte(value), 7)
		if head, isJob := Parse(parked); string(parked) != want || isJob || !head.IsParked {
			t.Errorf("%s: got %s, which is parsed as %+v, %v; want %s, a parked job", value, parked, head, isJob, want)
		}
	}

	if head, _ := Parse([]byte(`{"failed":7}`)); head.IsParked {
		t.Error("a value without tries counts as a parked job")
	}
	if head, _ := Parse([]byte(`{"tries":7}`)); head.IsParked {
		t.Error("a value that has not failed counts as a parked job")
	}
}
