package top

import (
	"fmt"
	"image/color"
	"math"
	"strconv"
	"strings"
	"time"

	"charm.land/lipgloss/v2"
	"github.com/charmbracelet/x/ansi"
)

// bar returns the style of the selected line.
func bar() lipgloss.Style { return lipgloss.NewStyle().Reverse(true) }

func red(text string) string    { return colour(text, lipgloss.Red) }
func green(text string) string  { return colour(text, lipgloss.Green) }
func yellow(text string) string { return colour(text, lipgloss.Yellow) }
func dim(text string) string    { return lipgloss.NewStyle().Faint(true).Render(text) }
func bold(text string) string   { return lipgloss.NewStyle().Bold(true).Render(text) }

func colour(text string, c color.Color) string {
	return lipgloss.NewStyle().Foreground(c).Render(text)
}

// short formats a number in at most five cells: 3.2, 512, 9999, 12.3k, 1.2M. Here and in latency, a limit such as 9.95
// is the value from which rounding would add a digit.
func short(n float64) string {
	switch {
	case n < 9.95 && n != math.Trunc(n):
		return strconv.FormatFloat(n, 'f', 1, 64)
	case n < 9999.5:
		return strconv.FormatFloat(n, 'f', 0, 64)
	}
	for _, unit := range []string{"k", "M", "G"} {
		n /= 1000
		if n < 99.95 {
			return strconv.FormatFloat(n, 'f', 1, 64) + unit
		} else if n < 999.5 {
			return strconv.FormatFloat(n, 'f', 0, 64) + unit
		}
	}
	return "many"
}

// latency formats microseconds in at most five cells, or returns "–" if nothing was measured.
func latency(micros float64) string {
	switch {
	case micros == 0:
		return "–"
	case micros < 999.5:
		return strconv.FormatFloat(micros, 'f', 0, 64) + "µs"
	case micros < 9950:
		return strconv.FormatFloat(micros/1e3, 'f', 1, 64) + "ms"
	case micros < 999.5e3:
		return strconv.FormatFloat(micros/1e3, 'f', 0, 64) + "ms"
	}
	return strconv.FormatFloat(micros/1e6, 'f', 1, 64) + "s"
}

// duration formats a duration with its two largest units: 12s, 3m12s, 5h3m, 2d4h.
func duration(d time.Duration) string {
	const day = 24 * time.Hour
	switch {
	case d < time.Minute:
		return fmt.Sprintf("%ds", d/time.Second)
	case d < time.Hour:
		return fmt.Sprintf("%dm%ds", d/time.Minute, d%time.Minute/time.Second)
	case d < day:
		return fmt.Sprintf("%dh%dm", d/time.Hour, d%time.Hour/time.Minute)
	}
	return fmt.Sprintf("%dd%dh", d/day, d%day/time.Hour)
}

// percents formats the actual share with the expected one in parentheses: 48% (50%). An expected share below 10% gives
// both a decimal.
func percents(actual, expected float64) string {
	digits := 0
	if expected < 0.0995 {
		digits = 1
	}
	return strconv.FormatFloat(100*actual, 'f', digits, 64) + "% (" +
		strconv.FormatFloat(100*expected, 'f', digits, 64) + "%)"
}

// sparkline draws the last values as bars, one cell each, scaled to the highest.
func sparkline(values []float64, width int) string {
	bars := []rune("▁▂▃▄▅▆▇█")
	values = values[max(0, len(values)-max(0, width)):]
	highest := 0.0
	for _, v := range values {
		highest = max(highest, v)
	}

	var b strings.Builder
	for _, v := range values {
		level := 0
		if v > 0 {
			level = int(v / highest * float64(len(bars)-1))
		}
		b.WriteRune(bars[level])
	}
	return b.String()
}

// fit truncates text to width.
func fit(text string, width int) string { return ansi.Truncate(text, max(0, width), "…") }

// pad makes text exactly width wide.
func pad(text string, width int) string {
	text = fit(text, width)
	return text + strings.Repeat(" ", width-ansi.StringWidth(text))
}

func padLeft(text string, width int) string {
	text = fit(text, width)
	return strings.Repeat(" ", width-ansi.StringWidth(text)) + text
}

// justify puts one text at each end of a line. If they do not both fit, it drops the right one.
func justify(left, right string, width int) string {
	space := width - ansi.StringWidth(left) - ansi.StringWidth(right)
	if space < 2 {
		return fit(left, width)
	}
	return left + strings.Repeat(" ", space) + right
}
