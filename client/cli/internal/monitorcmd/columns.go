package monitorcmd

import (
	"github.com/charmbracelet/x/ansi"

	"dht/client/cli/internal/term"
)

// The widths of a line's columns. The key's column gets what the others leave, between narrowKey and wideKey.
const (
	timeColumn    = "15:04:05.000"
	opColumn      = 6
	sizeColumn    = 7
	latencyColumn = 6
	narrowKey     = 12
	wideKey       = 36
	plainKey      = 20 // key column when the width is unlimited

	// The answers get answerWidth, which is enough for three nodes. Longer ones get more in steps of answerStep, so that
	// similar lines stay aligned.
	answerWidth = 28
	answerStep  = sizeColumn + 1
)

// columns is the layout of one line.
type columns struct {
	time, size, latency bool // whether the line has that column
	key                 int  // 0 if keys are never truncated
}

// fitColumns returns the layout that leaves needed cells for the answers on a screen of the given width, which is 0 if
// it is unlimited. The answers matter most, so it drops the size, then the latency, and then the time.
func fitColumns(width, needed int) columns {
	c := columns{time: true, size: true, latency: true}
	if width == 0 {
		return c
	}

	answers := answerWidth
	for answers < needed {
		answers += answerStep
	}

	for _, shown := range []*bool{&c.size, &c.latency, &c.time} {
		*shown = c.fixedWidth()+narrowKey+answers <= width
	}
	c.key = min(max(width-c.fixedWidth()-answers, narrowKey), wideKey)
	return c
}

// fixedWidth returns the width of all columns but the key and the answers, with the spaces between the columns.
func (c columns) fixedWidth() int {
	width := opColumn + 1 + 2 // one space before the key, and two before the answers
	if c.time {
		width += len(timeColumn) + 1
	}
	if c.size {
		width += sizeColumn + 1
	}
	if c.latency {
		width += latencyColumn + 1
	}
	return width
}

// keyCell truncates and pads a key to the width of its column.
func (c columns) keyCell(key []byte) string {
	text := term.Legible(key)
	if c.key == 0 {
		return pad(text, plainKey)
	}
	return pad(ansi.Truncate(text, c.key, "…"), c.key)
}
