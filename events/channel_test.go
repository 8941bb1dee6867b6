package events_test

import (
	"regexp"
	"testing"

	"dht/events"
)

// Every channel name maps to a distinct, valid NATS subject, and back.
func TestSubjects_Channel(t *testing.T) {
	s := events.NewSubjects("")
	for name, want := range map[string]string{
		"news":                 "dht.channel.news",
		"news.sport":           "dht.channel.news.sport",
		"":                     "dht.channel.%",
		".":                    "dht.channel.%2E",
		"a..b":                 "dht.channel.a%2E.b",
		".a.":                  "dht.channel.%2Ea%2E",
		"a b*>%":               "dht.channel.a%20b%2A%3E%25",
		"__keyspace@0__:user1": "dht.channel.__keyspace@0__:user1",
		"\x00\xff\r\n":         "dht.channel.%00%FF%0D%0A",
	} {
		if got := s.Channel([]byte(name)); got != want {
			t.Errorf("the subject of %q is %s, want %s", name, got, want)
		}
	}
	if got := string(s.ChannelOf("dht.channel.büro")); got != "büro" {
		t.Errorf("channel of an unescaped subject = %q, want büro", got)
	}
}

func FuzzSubjects_Channel(f *testing.F) {
	f.Add([]byte("a..b.%2E"))
	s, subject := events.NewSubjects("x"), regexp.MustCompile(`^x\.channel(\.[!-)+-\-/-=?-~]+)+$`)
	f.Fuzz(func(t *testing.T, name []byte) {
		got := s.Channel(name)
		if !subject.MatchString(got) {
			t.Errorf("the subject of %q is %q, which NATS refuses", name, got)
		}
		if back := s.ChannelOf(got); string(back) != string(name) {
			t.Errorf("round trip of channel %q = %q", name, back)
		}
	})
}
