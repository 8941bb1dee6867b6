package benchcmd

import (
	_ "embed"
	"fmt"
	"io"
	"math"
	"slices"
	"strings"
	"text/template"
	"time"

	"dht/client/bench"
	"dht/client/cli/internal/app"
)

//go:embed bench.svg.tmpl
var benchSVG string

// Dimensions of the latency chart, in units of the SVG view box.
const (
	latencyLeft   = 84 // space for the latency labels
	panelTop      = 124
	panelHead     = 24 // from the operation's name to the plot
	panelHeight   = 200
	panelFoot     = 52
	latencySteps  = 120 // segments per line
	chartColours  = 6
	minPercentile = 1 // faster requests are outliers, and are not drawn
)

// latencyChart has one panel per operation, with one line per store.
type latencyChart struct {
	Width, Height       int
	Title, Subtitle     string
	Summary             string // for screen readers
	Margin, Left, Right int
	Stores              []chartStore
	Panels              []latencyPanel
}

// Inner and InnerHeight are the size of the frame, which is drawn half a unit inside each edge.
func (c latencyChart) Inner() int       { return c.Width - 1 }
func (c latencyChart) InnerHeight() int { return c.Height - 1 }

// chartStore is an entry of the legend. Class is the CSS class that gives the store its colour.
type chartStore struct {
	X           int
	Name, Class string
}

// latencyPanel is the plot of one operation. Latencies are the ticks of its y axis. Shares are the ticks of its x axis,
// which are percentiles. A tick's field X is its position along either axis.
type latencyPanel struct {
	Op                string
	Head, Top, Bottom int
	Latencies, Shares []app.Tick
	Lines             []latencyLine
}

type latencyLine struct{ Title, Class, Points string }

// writeLatencies writes an SVG chart of latency by percentile.
func writeLatencies(w io.Writer, b benchmark, list []series) error {
	c := latencyChart{Width: app.ChartWidth, Title: "How long requests take", Margin: app.ChartMargin,
		Subtitle: b.String() + ". Latency by percentile:",
		Left:     latencyLeft, Right: app.ChartWidth - app.ChartMargin - 12}

	// The legend has one entry for each store. The width of an entry is estimated from the length of the store's name.
	class := map[string]string{}
	at := app.ChartMargin
	for _, s := range list {
		if class[s.name] == "" {
			class[s.name] = fmt.Sprintf("s%d", len(class)%chartColours)
			c.Stores = append(c.Stores, chartStore{at, s.name, class[s.name]})
			at += 50 + 8*len(s.name)
		}
	}

	// Make one panel for each operation. list is ordered by operation, and the series of each operation begin with that
	// of the dht cluster, which is named selfName.
	for top := panelTop; len(list) > 0; top += panelHead + panelHeight + panelFoot {
		next := slices.IndexFunc(list[1:], func(s series) bool { return s.name == selfName }) + 1
		if next == 0 {
			next = len(list)
		}
		panel := c.panel(top, list[:next], class)
		for _, line := range panel.Lines {
			c.Summary += line.Title + " "
		}
		c.Panels = append(c.Panels, panel)
		c.Height = panel.Bottom + panelFoot
		list = list[next:]
	}

	if err := template.Must(template.New("bench").Parse(benchSVG)).Execute(w, c); err != nil {
		return fmt.Errorf("write chart: %w", err)
	}
	return nil
}

// panel lays out one operation.
func (c *latencyChart) panel(top int, list []series, class map[string]string) latencyPanel {
	p := latencyPanel{Op: string(list[0].op), Head: top + 12, Top: top + panelHead, Bottom: top + panelHead + panelHeight}
	all := make([]bench.Measured, len(list))
	for i, s := range list {
		all[i] = bench.Combine(s.rounds)
	}
	ax := axes{left: c.Left, right: c.Right, bottom: p.Bottom}
	ax.fit(all)

	for _, percentile := range []float64{50, 90, 99, 99.9, 99.99, 99.999} {
		if nines := -math.Log10(1 - percentile/100); nines <= ax.nines+0.001 { // allow for rounding errors
			p.Shares = append(p.Shares, app.Tick{X: ax.x(nines), Text: fmt.Sprint(percentile, "%")})
		}
	}
	for _, took := range latencyTicks(ax.least, ax.most) {
		p.Latencies = append(p.Latencies, app.Tick{X: ax.y(took), Text: app.FormatLatency(took)})
	}

	for i, m := range all {
		title := fmt.Sprintf("%s, %s: half took up to %s, 99%% up to %s.", list[i].name, p.Op,
			app.FormatLatency(m.At(50)), app.FormatLatency(m.At(99)))
		p.Lines = append(p.Lines, latencyLine{Title: title, Class: class[list[i].name], Points: ax.points(m)})
	}
	return p
}

// axes maps percentiles and latencies to positions in a panel. Both are logarithmic. The x axis counts the nines of a
// percentile: 90% has one, 99% two and 99.9% three.
type axes struct {
	left, right, bottom int           // the edges of the plot
	nines               float64       // the end of the x axis
	least, most         time.Duration // the ends of the y axis
}

// fit sets the ends of the axes to cover all measurements.
func (ax *axes) fit(all []bench.Measured) {
	least := time.Hour
	ax.most = time.Microsecond
	requests := int64(10)
	for _, m := range all {
		if n := m.Took.TotalCount(); n > 0 {
			least = min(least, m.At(minPercentile))
			ax.most = max(ax.most, m.At(100))
			requests = max(requests, n)
		}
	}

	// The y axis needs a range even if all requests took equally long.
	ax.least = min(max(least, time.Microsecond), ax.most/2)
	// A thousand requests show nothing beyond three nines, and the last tick is at five.
	ax.nines = min(math.Log10(float64(requests)), 5)
}

func (ax *axes) x(nines float64) float64 {
	return float64(ax.left) + nines/ax.nines*float64(ax.right-ax.left)
}

func (ax *axes) y(took time.Duration) float64 {
	share := math.Log(float64(max(took, ax.least))/float64(ax.least)) / math.Log(float64(ax.most)/float64(ax.least))
	return float64(ax.bottom) - share*panelHeight
}

// points returns the line of m in the format of an SVG polyline.
func (ax *axes) points(m bench.Measured) string {
	var points strings.Builder
	for step := range latencySteps + 1 {
		nines := ax.nines * float64(step) / latencySteps
		percentile := max(minPercentile, 100*(1-math.Pow(10, -nines)))
		fmt.Fprintf(&points, "%.1f,%.1f ", ax.x(nines), ax.y(m.At(percentile)))
	}
	return strings.TrimSpace(points.String())
}

// latencyTicks returns the powers of ten in the range, and their multiples of 2 and 5 if the range is narrow.
func latencyTicks(least, most time.Duration) (ticks []time.Duration) {
	between := []time.Duration{1, 2, 5}
	if most > 1000*least {
		between = between[:1]
	}
	for power := time.Microsecond; power <= most; power *= 10 {
		for _, n := range between {
			if took := n * power; took >= least && took <= most {
				ticks = append(ticks, took)
			}
		}
	}
	return ticks
}
