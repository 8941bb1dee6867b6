package keycmd

import (
	"fmt"
	"strings"
	"testing"
)

func TestDiffValues(t *testing.T) {
	long, cut := strings.Repeat("é", 500), strings.Repeat("é", 20)
	object := `{"a":"` + long + `","b":1,"c":2,"d":%d}`
	for name, tc := range map[string]struct{ before, after, want string }{
		"equal":     {"a", "a", ""},
		"one line":  {"91", "19", "-91|+19"},
		"created":   {"", "19", "+19"},
		"deleted":   {"91", "", "-91"},
		"lines":     {"a\nb\nc\nd\n", "a\nb\nc\ne\n", "@@ -2,3 +2,3 @@| b| c|-d|+e"},
		"newline":   {"a\n", "a", `-a|+a|\ No newline at end of file`},
		"escapes":   {"a", "\x1b[2J", `-a|+\x1b[2J`},
		"binary":    {"a", "\xff\x00", "binary values differ: 1 bytes, then 2 bytes"},
		"long line": {long + "1", long + "2", "-…" + cut + "1|+…" + cut + "2"},
		"limit":     {"", "1\n2\n3\n4\n5\n6\n7\n", "@@ -0,0 +1,7 @@|+1|+2|+3|+4|+5|… and 2 more"},
		"JSON": {fmt.Sprintf(object, 3), fmt.Sprintf(object, 4),
			`@@ -3,4 +3,4 @@| "b": 1,| "c": 2,|-"d": 3|+"d": 4| }`},
	} {
		if got := strings.Join(diffValues([]byte(tc.before), []byte(tc.after), 6), "|"); got != tc.want {
			t.Errorf("%s: got %q, want %q", name, got, tc.want)
		}
	}
}

func TestDiffValues_Large(t *testing.T) {
	var before, after []byte
	for i := 0; len(after) < 1<<20; i++ {
		before = fmt.Appendf(before, "%d\n", i)
		after = fmt.Appendf(after, "%d\n", i*7)
	}
	if got := diffValues(before, after, 20); len(got) != 21 {
		t.Errorf("got %d lines, want 21", len(got))
	}
}
