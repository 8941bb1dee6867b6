package bench

import (
	"cmp"
	"slices"
	"time"

	"github.com/HdrHistogram/hdrhistogram-go"
)

// Summary holds the median rate and latencies of several rounds of the same load.
type Summary struct {
	PerSecond float64
	P50, P99  time.Duration
	Failed    int   // in all rounds
	First     error // the first error
}

// Summarize returns the summary of rounds, which must not be empty.
func Summarize(rounds []Measured) Summary {
	s := Summary{PerSecond: median(each(rounds, Measured.PerSecond))}
	s.P50 = time.Duration(median(each(rounds, latency(50))))
	s.P99 = time.Duration(median(each(rounds, latency(99))))
	all := Combine(rounds)
	s.Failed = all.Failed
	s.First = all.First
	return s
}

// Combine adds up rounds into one.
func Combine(rounds []Measured) Measured {
	all := Measured{Took: hdrhistogram.New(1, int64(maxLatency), digits)}
	for _, m := range rounds {
		all.Took.Merge(m.Took)
		all.Elapsed += m.Elapsed
		all.Failed += m.Failed
		all.First = cmp.Or(all.First, m.First)
	}
	return all
}

func latency(percent float64) func(Measured) float64 {
	return func(m Measured) float64 { return float64(m.At(percent)) }
}

// each returns one figure from every round.
func each(rounds []Measured, figure func(Measured) float64) (figures []float64) {
	for _, m := range rounds {
		figures = append(figures, figure(m))
	}
	return figures
}

// median sorts figures in place and returns their median.
func median(figures []float64) float64 {
	slices.Sort(figures)
	middle := len(figures) / 2
	if len(figures)%2 == 1 {
		return figures[middle]
	}
	return (figures[middle-1] + figures[middle]) / 2
}

// Ratio compares two stores round by round, dividing the figures in of by those in to. It returns the median ratio of
// their rates, and the median ratio of their median latencies. Rounds in which either had no successful request are
// skipped. If no round is left, both results are 0.
func Ratio(of, to []Measured) (rate, latency float64) {
	var rates, latencies []float64
	for i := range of {
		if of[i].Took.TotalCount() > 0 && to[i].Took.TotalCount() > 0 {
			rates = append(rates, of[i].PerSecond()/to[i].PerSecond())
			latencies = append(latencies, float64(of[i].At(50))/float64(to[i].At(50)))
		}
	}
	if len(rates) == 0 {
		return 0, 0
	}
	return median(rates), median(latencies)
}
