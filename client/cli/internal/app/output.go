package app

import (
	"fmt"
	"math/big"
	"strconv"
	"strings"
	"time"

	"github.com/schollz/progressbar/v3"

	"dht/client/cli/term"
)

// Progress shows how far a long command is, on a terminal only.
func (a *App) Progress(total int, what string) (step, end func()) {
	if !a.Err.Live() || a.JSON || a.Quiet {
		return func() {}, func() {}
	}
	bar := progressbar.NewOptions(total,
		progressbar.OptionSetWriter(a.Err),
		progressbar.OptionSetDescription(what),
		progressbar.OptionShowCount(),
		progressbar.OptionThrottle(50_000_000),
		progressbar.OptionClearOnFinish())
	return func() { _ = bar.Add(1) }, func() { _ = bar.Finish() }
}

// statusLineInterval is how often a line is printed that cannot be redrawn.
const statusLineInterval = 10 * time.Second

// StatusLine returns what shows a person a line that changes: in its place on a terminal, where an empty
// one clears it, else now and then.
func (a *App) StatusLine() (show func(text string)) {
	if a.Err.Live() && !a.Quiet && !a.JSON {
		return a.Err.Redraw
	}
	var last time.Time
	return func(text string) {
		if now := time.Now(); text != "" && now.Sub(last) >= statusLineInterval {
			last = now
			a.Notef("%s", text)
		}
	}
}

// PrintJSON writes one line.
func (a *App) PrintJSON(v any) error {
	if err := term.WriteJSON(a.Out, v); err != nil {
		return fmt.Errorf("print result: %w", err)
	}
	return nil
}

// Notef says to a person what is no data.
func (a *App) Notef(format string, args ...any) {
	if !a.Quiet && !a.JSON {
		fmt.Fprintf(a.Err, format+"\n", args...)
	}
}

func Percent(share float64) string { return strconv.FormatFloat(100*share, 'f', 1, 64) + "%" }

func Plural(n int, one string) string { return Count(n, one, one+"s") }

func Count(n int, one, many string) string {
	if n == 1 {
		return "1 " + one
	}
	return strconv.Itoa(n) + " " + many
}

// JoinNames writes names as in a sentence: a, b and c.
func JoinNames(names []string) string {
	last := len(names) - 1
	if last < 1 {
		return strings.Join(names, "")
	}
	return strings.Join(names[:last], ", ") + " and " + names[last]
}

// FormatLatency is a duration in three digits.
func FormatLatency(d time.Duration) string {
	switch {
	case d < time.Millisecond:
		return strconv.FormatInt(d.Microseconds(), 10) + " µs"
	case d < time.Second:
		return formatNumber(float64(d)/float64(time.Millisecond)) + " ms"
	}
	return formatNumber(d.Seconds()) + " s"
}

func formatNumber(x float64) string {
	if x >= 9.95 {
		return strconv.FormatFloat(x, 'f', 0, 64)
	}
	return strconv.FormatFloat(x, 'f', 1, 64)
}

func Float(r *big.Rat) float64 {
	f, _ := r.Float64()
	return f
}
