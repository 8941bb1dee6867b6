package bench

import (
	"errors"
	"testing"
	"time"

	"github.com/HdrHistogram/hdrhistogram-go"
)

// measured returns a one-second round of n requests with the given latency.
func measured(t *testing.T, n int, took time.Duration) Measured {
	t.Helper()
	m := Measured{Took: hdrhistogram.New(1, int64(maxLatency), digits), Elapsed: time.Second}
	if err := m.Took.RecordValues(int64(took), int64(n)); err != nil {
		t.Fatal(err)
	}
	return m
}

func TestSummarize_TakesMedians(t *testing.T) {
	rounds := []Measured{measured(t, 500, 4096), measured(t, 100, 1024), measured(t, 9000, 2048)}
	rounds[1].Failed, rounds[1].First = 2, errors.New("no")
	rounds[2].Failed, rounds[2].First = 1, errors.New("never")
	got := Summarize(rounds)
	if got.PerSecond != 500 || got.P50.Round(10) != 2050 || got.Failed != 3 || got.First != rounds[1].First {
		t.Errorf("got %+v, want the medians of the rounds and the first failure", got)
	}
	if got := Summarize(rounds[:2]); got.PerSecond != 300 {
		t.Errorf("the median of 500 and 100 per second is %v, want 300", got.PerSecond)
	}
}

// The second round is slow for both stores, which does not change their ratio.
func TestRatio_OfPairs(t *testing.T) {
	ours := []Measured{measured(t, 500, 2000), measured(t, 50, 20_000), measured(t, 600, 2000), measured(t, 0, 1)}
	theirs := []Measured{measured(t, 1000, 1000), measured(t, 100, 10_000), measured(t, 1000, 1000), measured(t, 7, 1)}
	rate, latency := Ratio(ours, theirs)
	if rate != 0.5 || latency < 1.99 || latency > 2.01 {
		t.Errorf("rate ratio %v and latency ratio %v, want 0.5 and 2", rate, latency)
	}
	if rate, latency := Ratio(ours[3:], theirs[3:]); rate != 0 || latency != 0 {
		t.Errorf("with no answers: rate ratio %v and latency ratio %v, want 0", rate, latency)
	}
}
