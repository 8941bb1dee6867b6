package benchcmd

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"math"
	"slices"
	"time"

	"dht/client/bench"
	"dht/client/cli/internal/app"
)

// benchJSON is one measurement.
type benchJSON struct {
	Op        bench.Op `json:"op"`
	Route     string   `json:"route"`
	Callers   int      `json:"callers"`
	Bytes     int      `json:"bytes"`
	Rate      float64  `json:"rate,omitempty"` // the requested rate
	PerSecond float64  `json:"ops_per_s"`
	P50       int64    `json:"p50_us"`
	P99       int64    `json:"p99_us"`
	Errors    int      `json:"errors"`

	// The remaining fields are set only for the stores that the cluster is compared with.

	Store    string  `json:"store,omitempty"`
	Ratio    float64 `json:"ratio,omitempty"`     // the cluster's throughput divided by this store's
	P50Ratio float64 `json:"p50_ratio,omitempty"` // the same for the median latency
	About    string  `json:"about,omitempty"`
}

// showBench prints the results, and saves a chart of them if one was requested. A chart named "-" is printed instead of
// the results. If requests failed, showBench returns an error that wraps the first failure.
func showBench(a *app.App, b benchmark, list []series) (err error) {
	var lines []benchJSON
	var ours series // the cluster's series, the baseline for those that follow
	for _, s := range list {
		sum := bench.Summarize(s.rounds)
		if sum.Failed > 0 && err == nil {
			err = fmt.Errorf("%s %s: %s failed; first: %w", s.name, s.op, app.Plural(sum.Failed, "request"), sum.First)
		}
		line := benchJSON{Op: s.op, Route: s.route, Callers: b.Callers, Bytes: b.bytes, Rate: b.Rate,
			PerSecond: math.Round(sum.PerSecond), P50: sum.P50.Microseconds(), P99: sum.P99.Microseconds(), Errors: sum.Failed}

		if s.name == selfName {
			ours = s
		} else {
			rate, latency := bench.Ratio(ours.rounds, s.rounds)
			line.Store = s.name
			line.About = s.about
			line.Ratio = roundRatio(rate)
			line.P50Ratio = roundRatio(latency)
		}
		lines = append(lines, line)
	}

	draw := func(w io.Writer) error { return writeLatencies(w, b, list) }
	switch {
	case b.chart == "-":
		return errors.Join(err, draw(a.Out))
	case b.chart != "":
		err = errors.Join(err, app.SaveChart(b.chart, draw))
	}

	if !a.JSON {
		drawBench(a, b, lines)
		return err
	}
	for _, line := range lines {
		err = errors.Join(err, a.PrintJSON(line))
	}
	return err
}

func roundRatio(x float64) float64 { return math.Round(1000*x) / 1000 }

// drawBench prints the result table, followed by a description of each compared store.
func drawBench(a *app.App, b benchmark, lines []benchJSON) {
	fmt.Fprintf(a.Out, "%s\n\n", b)
	compared := slices.ContainsFunc(lines, func(l benchJSON) bool { return l.Store != "" })
	head := []string{"OP", "ROUTE", "OPS/S", "P50", "P99", "ERRORS"}
	if compared {
		head = append(slices.Insert(head, 1, "STORE"), "DHT HAS")
	}

	var rows [][]string
	var notes []string
	for _, l := range lines {
		row := []string{string(l.Op), l.Route, fmt.Sprint(l.PerSecond),
			app.FormatLatency(time.Duration(l.P50) * time.Microsecond),
			app.FormatLatency(time.Duration(l.P99) * time.Microsecond), fmt.Sprint(l.Errors)}
		if compared {
			row = append(slices.Insert(row, 1, cmp.Or(l.Store, selfName)), "")
		}
		if l.Ratio > 0 {
			row[len(row)-1] = fmt.Sprintf("%.2f × ops/s, %.2f × p50", l.Ratio, l.P50Ratio)
		}
		if note := l.Store + ": " + l.About; l.Store != "" && !slices.Contains(notes, note) {
			notes = append(notes, note)
		}
		rows = append(rows, row)
	}

	a.Out.Table(head, rows)
	for i, note := range notes {
		if i == 0 {
			fmt.Fprintln(a.Out)
		}
		fmt.Fprintln(a.Out, note)
	}
}

// String describes the settings that all measurements share.
func (b benchmark) String() string {
	text := fmt.Sprintf("%s, values of %s", app.Plural(b.Callers, "caller"), app.Plural(b.bytes, "byte"))
	if b.Rate > 0 {
		text += fmt.Sprintf(", %v requests due each second", b.Rate)
	}
	if b.rounds > 1 {
		text += fmt.Sprintf(", medians of %d rounds", b.rounds)
	}
	return text
}
