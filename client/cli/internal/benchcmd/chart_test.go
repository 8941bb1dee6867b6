package benchcmd

import (
	"bytes"
	"context"
	"encoding/xml"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"dht/client/bench"
)

// slowAtTimes simulates a request that takes 1 ms, or 10 ms every hundredth time.
func slowAtTimes(_ context.Context, i int) error {
	took := time.Millisecond
	if i%100 == 99 {
		took *= 10
	}
	<-time.After(took)
	return nil
}

func TestWriteLatencies(t *testing.T) {
	b := benchmark{Callers: 1, Count: 1000, bytes: 100, rounds: 2}
	var list []series
	synctest.Test(t, func(t *testing.T) {
		for _, op := range []bench.Op{bench.Put, bench.Get} {
			for _, name := range []string{selfName, "<raw>"} {
				s := series{op: op, name: name}
				for range b.rounds {
					s.rounds = append(s.rounds, b.Run(t.Context(), slowAtTimes, nil))
				}
				list = append(list, s)
			}
		}
	})
	var text bytes.Buffer
	if err := writeLatencies(&text, b, list); err != nil {
		t.Fatal(err)
	}
	var drawn struct {
		Desc  string   `xml:"desc"`
		Texts []string `xml:"text"`
		Lines []struct {
			Title string `xml:"title"`
			Line  struct {
				Class  string `xml:"class,attr"`
				Points string `xml:"points,attr"`
			} `xml:"polyline"`
		} `xml:"g"`
	}
	if err := xml.Unmarshal(text.Bytes(), &drawn); err != nil {
		t.Fatalf("%v\n%s", err, &text)
	}
	if len(drawn.Lines) != 4 || drawn.Lines[0].Line.Class != "line s0" || drawn.Lines[3].Line.Class != "line s1" ||
		drawn.Lines[3].Title != "<raw>, get: half took up to 1.0 ms, 99% up to 1.0 ms." {
		t.Errorf("the lines are %+v", drawn.Lines)
	}
	for _, want := range []string{"put", "get", "<raw>", "99.9%", "2.0 ms", "5.0 ms", "10 ms"} {
		if !slices.Contains(drawn.Texts, want) {
			t.Errorf("there is no %s in %q", want, drawn.Texts)
		}
	}
	points := strings.Fields(drawn.Lines[0].Line.Points)
	if first, last := points[0], points[len(points)-1]; first != "84.0,348.0" || last != "676.0,148.0" {
		t.Errorf("the line goes from %s to %s, not from the lower left corner to the upper right one", first, last)
	}
}

func TestLatencyTicks(t *testing.T) {
	got := latencyTicks(150*time.Microsecond, 3*time.Millisecond)
	if want := []time.Duration{200_000, 500_000, 1_000_000, 2_000_000}; !slices.Equal(got, want) {
		t.Errorf("got the ticks %v", got)
	}
	if got := latencyTicks(time.Microsecond, time.Second); len(got) != 7 {
		t.Errorf("over six powers of ten, got the ticks %v, want 7", got)
	}
}
