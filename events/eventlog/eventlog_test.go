package eventlog_test

import (
	"errors"
	"strings"
	"testing"

	"dht/events"
	"dht/events/eventlog"
)

func TestNumber(t *testing.T) {
	for key, want := range map[string]int64{
		"a/0000000000000042":   42,
		"a/4503599627370496":   eventlog.MaxNumber,
		"a/":                   0,
		"a/42":                 0,
		"a/+000000000000042":   0,
		"a/0000000000000000":   0,
		"a/0000000000000042/x": 0,
		"0000000000000042":     0,
	} {
		if n, ok := eventlog.Number([]byte("a/"), []byte(key)); ok != (want != 0) || (ok && n != want) {
			t.Errorf("%s: got %d, %v; want %d", key, n, ok, want)
		}
	}
}

func TestLast_RefusesOtherValues(t *testing.T) {
	for _, value := range []string{"", "text", "-1", "4503599627370497"} {
		counter := events.Answer{Status: events.StatusFound, Value: []byte(value)}
		if n, err := eventlog.Last([]byte("a/"), &counter); !errors.Is(err, events.ErrNotNumber) {
			t.Errorf("%q: got %d, %v; want ErrNotNumber", value, n, err)
		}
	}
}

func TestCheckName_LeavesRoomForTheNumber(t *testing.T) {
	longest := strings.Repeat("x", events.MaxKey-17) + "/"
	if err := eventlog.CheckName([]byte(longest)); err != nil {
		t.Error(err)
	}
	if eventlog.CheckName([]byte("x"+longest)) == nil {
		t.Error("a name whose entries have too long a key is accepted")
	}
}

func TestDecode(t *testing.T) {
	for _, value := range []string{"", "sold", "{\"at\":5}\nsold", "}\n", "\xff\x00"} {
		if at, got := eventlog.Decode(eventlog.Encode(7, []byte(value))); at != 7 || string(got) != value {
			t.Errorf("%q: got %d and %q", value, at, got)
		}
	}

	for _, stored := range []string{
		"", "sold", `{"at":5}`, `{"at":5`, "5}\nsold", "{\"at\":\"noon\"}\nsold", "{\"at\":5,\"b\":6}\n",
	} {
		if at, got := eventlog.Decode([]byte(stored)); at != 0 || string(got) != stored {
			t.Errorf("%q, which a put has stored: got %d and %q", stored, at, got)
		}
	}
}
