package archive

import (
	"fmt"
	"testing"

	"dht/events"
	"dht/nodes/history"
	"dht/nodes/store/segment"
)

func TestSummary_KeepsTheTTLThatAnAuthorGave(t *testing.T) {
	for author, want := range map[events.Author]string{
		"c:1": "k expires 9, marked 2; k expires 0, marked 1; ",
		"c:2": "k expires 0, marked 1; ",
	} {
		s := newSummary(history.Query{Summary: &history.Summary{}})
		to := &scan{bytesLeft: 1 << 20}
		for i, r := range []events.Record{
			{Key: []byte("session"), Author: author, Expires: 9},
			{Key: []byte("k"), Author: author, Expires: 9},
			{Key: []byte("k"), Author: "c:1"},
		} {
			to.interval.Latest = int64(3 - i)
			if err := s.add(to, &segment.Line{Record: r}); err != nil {
				t.Fatal(err)
			}
		}

		got := ""
		for _, l := range to.page.Lines {
			got += fmt.Sprintf("%s expires %d, marked %d; ", l.Key, l.Expires, l.Latest)
		}
		if got != want {
			t.Errorf("a TTL by %s: got %q, want %q", author, got, want)
		}
	}
}
