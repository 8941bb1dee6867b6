package democmd

import (
	_ "embed"
	"fmt"
	"io"
	"math"
	"text/template"
	"unicode/utf8"

	"dht/client"
	"dht/client/cli/internal/app"
	"dht/nodes/placement"
)

//go:embed scatter.svg.tmpl
var scatterSVG string

// Dimensions of the scatter chart, in units of the SVG view box.
const (
	chartTop       = 128
	chartRowHeight = 56
	chartFooter    = 80
	chartBar       = 16
	chartChars     = 44 // limit for a node's name and rule, to leave space for the numbers
)

// scatterChart is the input of the SVG template, with all positions computed. The chart has a horizontal bar for each
// node's actual share of the keys, and a mark at the share that the rules predict.
type scatterChart struct {
	Width, Height   int
	Title, Subtitle string
	Summary         string // for screen readers
	Outcome         string
	Faulty          bool
	Rows            []scatterRow
	Ticks           []app.Tick
	Left, Right     int // ends of the axis
	Top, Bottom     int
	Bar             int
	Foot            int
}

// Inner and InnerHeight are the size of the frame, which is drawn half a unit inside each edge.
func (c scatterChart) Inner() int       { return c.Width - 1 }
func (c scatterChart) InnerHeight() int { return c.Height - 1 }

// scatterRow is the bar of one node. Bar is its length, and Mark is the x position of the expected share.
type scatterRow struct {
	Name, Rule, Title string
	Kept, Expected    string
	Text, Y           int // baseline of the text, top of the bar
	Bar, Mark         float64
	Marked            bool // it has an expected share to mark
}

func (r scatterRow) MarkTop() int    { return r.Y - 3 }
func (r scatterRow) MarkBottom() int { return r.Y + chartBar + 3 }

func newScatterChart(m *placement.Map, s client.Scattered) scatterChart {
	nodes := m.Shares().Nodes
	c := scatterChart{
		Width: app.ChartWidth, Height: chartTop + len(nodes)*chartRowHeight + chartFooter,
		Title: fmt.Sprintf("Where %s went", app.Plural(s.Keys, "random key")),
		Subtitle: truncate(fmt.Sprintf("Share of all keys, by node. Cluster %s, epoch %d, copies = %s", m.Name(), m.Epoch(),
			m.Copies()), 90),
		Outcome: scatterSummary(s), Faulty: s.Missing+s.Duplicates > 0,
		Left: app.ChartMargin, Right: app.ChartWidth - app.ChartMargin,
		Top: chartTop, Bottom: chartTop + len(nodes)*chartRowHeight, Bar: chartBar,
	}
	c.Foot = c.Bottom + 56

	// The axis ends at the first tick that is at least 2% beyond the largest share, and at 100% at the latest.
	most := 0.01
	for _, n := range nodes {
		most = max(most, ratio(s.ByNode[n.Name], s.Keys), app.Float(n.Share))
	}
	step := tickStep(most)
	end := min(1, math.Ceil(most*1.02/step)*step)

	position := func(share float64) float64 { return float64(c.Left) + share/end*float64(c.Right-c.Left) }
	// Half a step of tolerance keeps rounding errors from dropping the last tick.
	for at := 0.0; at < end+step/2; at += step {
		c.Ticks = append(c.Ticks, app.Tick{X: position(at), Text: fmt.Sprintf("%.0f%%", 100*at)})
	}

	for i, n := range nodes {
		row := newScatterRow(n, s.ByNode[n.Name], s.Keys)
		row.Text = c.Top + i*chartRowHeight + 18
		row.Y = row.Text + 9
		row.Bar = position(ratio(s.ByNode[n.Name], s.Keys)) - float64(c.Left)
		row.Mark = position(app.Float(n.Share))
		c.Rows = append(c.Rows, row)
		c.Summary += row.Title + " "
	}
	c.Summary += c.Outcome
	return c
}

func newScatterRow(n placement.NodeShare, kept, keys int) scatterRow {
	row := scatterRow{Name: truncate(n.Name, chartChars), Kept: app.Plural(kept, "key") + ", " +
		app.Percent(ratio(kept, keys)),
		Expected: "expected " + app.Percent(app.Float(n.Share)), Marked: !n.Prefix}
	row.Rule = truncate(n.Rule, chartChars-utf8.RuneCountInString(row.Name))
	if n.Prefix {
		row.Expected = "by its prefix"
	}
	row.Title = fmt.Sprintf("%s (%s) keeps %s, %s.", n.Name, n.Rule, row.Kept, row.Expected)
	return row
}

// tickStep returns a tick spacing that divides an axis up to the share most, with a margin of 2%, into at most six
// parts.
func tickStep(most float64) float64 {
	for _, step := range []float64{0.01, 0.02, 0.05, 0.1} {
		if most*1.02 <= 6*step {
			return step
		}
	}
	return 0.2
}

func truncate(text string, most int) string {
	if most < 2 {
		return ""
	}
	if runes := []rune(text); len(runes) > most {
		return string(runes[:most-1]) + "…"
	}
	return text
}

// writeSVG writes the result of a scatter as an SVG chart.
func writeSVG(w io.Writer, m *placement.Map, s client.Scattered) error {
	text := template.Must(template.New("scatter").Parse(scatterSVG))
	if err := text.Execute(w, newScatterChart(m, s)); err != nil {
		return fmt.Errorf("write chart: %w", err)
	}
	return nil
}
