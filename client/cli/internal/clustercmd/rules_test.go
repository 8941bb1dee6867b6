package clustercmd

import (
	"regexp"
	"strings"
	"testing"

	"dht/events"
)

func TestPrefixNote_NamesShadowedNodes(t *testing.T) {
	shadowed := regexp.MustCompile(`(?m)^\w+ does not get all of its prefix`)
	for _, tt := range []struct {
		copies      events.Copies
		rules, want string
	}{
		{1, `prefix "eu/",md5 % 2 == 0,otherwise`, ""},
		{1, `otherwise,prefix "us/",prefix "eu/"`, ""},
		{1, `md5 % 2 == 0,prefix "eu/",otherwise`, "b"},
		{1, `prefix "eu/",prefix "eu/de/",otherwise`, "b"},
		{1, `prefix "eu/de/",prefix "eu/" only,otherwise`, ""},
		{1, `prefix "eu/" only,prefix "eu/",otherwise`, "b"},
		{1, `prefix "eu/",md5 % 2 == 0,sha1 % 3 == 0,otherwise`, ""},
		{1, `md5 % 2 == 0,sha1 % 3 == 0,prefix "eu/",otherwise`, "c"},
		{2, `md5 % 2 == 0,prefix "eu/",otherwise`, ""},
		{events.EveryMatch, `md5 % 2 == 0,prefix "eu/",otherwise`, ""},
	} {
		var got strings.Builder
		for _, line := range shadowed.FindAllString(prefixNote(withRules(t, tt.copies, tt.rules)), -1) {
			got.WriteByte(line[0])
		}
		if got.String() != tt.want {
			t.Errorf("%+v: got %q", tt, got.String())
		}
	}
}
