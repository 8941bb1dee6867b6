package nodecmd

import (
	"strings"

	"github.com/charmbracelet/x/ansi"

	"dht/client/cli/doctor"
	"dht/client/cli/internal/app"
	"dht/client/cli/internal/term"
)

// showFindings prints the findings of dht doctor, the worst first.
func showFindings(a *app.App, findings []doctor.Finding) error {
	if a.JSON {
		return app.PrintJSONLines(a, findings)
	}

	head := []string{"CHECK", "RESULT", "DETAILS"}
	checkWidth := len(head[0])
	for _, f := range findings {
		checkWidth = max(checkWidth, len(f.Check))
	}
	column := detailsColumn{start: checkWidth + len("  RESULT  "), end: a.Out.Width()}

	colour := map[doctor.Level]func(string) string{doctor.OK: a.Out.Good, doctor.Warn: a.Out.Warn, doctor.Bad: a.Out.Bad}
	var rows [][]string
	for _, f := range doctor.WorstFirst(findings) {
		rows = append(rows, []string{f.Check, colour[f.Level](string(f.Level)), column.cell(f, a.Out.Bold)})
	}
	a.Out.Table(head, rows)
	return nil
}

// detailsColumn is the position of the last column on the screen. end is 0 if the output is not a terminal.
type detailsColumn struct{ start, end int }

// minDetailsWidth is the width below which wrapping would leave only a word or two on each line.
const minDetailsWidth = 20

// cell returns the text of a finding, on one line if it fits. Otherwise each piece of advice begins a new line.
func (c detailsColumn) cell(f doctor.Finding, bold func(string) string) string {
	says := term.Visible(strings.ReplaceAll(f.Says, "\n", "; "))
	line := says
	if f.Do != "" {
		line += " → " + bold(f.Do)
	}
	width := c.end - c.start
	if width < minDetailsWidth || ansi.StringWidth(line) <= width {
		return line
	}

	lines := wrapAroundCommands(says, width)
	cell := lines[0]
	for _, line := range lines[1:] {
		cell += c.newLine("", line)
	}
	if f.Do == "" {
		return cell
	}

	for advice := range strings.SplitSeq(term.Visible(f.Do), "; ") {
		mark := "→ "
		for _, line := range wrapAroundCommands(advice, width-ansi.StringWidth(mark)) {
			cell += c.newLine(mark, bold(line))
			mark = "  "
		}
	}
	return cell
}

// newLine returns a line break, and text at the start of the column. A command that is too long moves to the left.
func (c detailsColumn) newLine(mark, text string) string {
	indent := min(c.start, c.end-ansi.StringWidth(mark+text))
	return "\n" + strings.Repeat(" ", max(indent, 0)) + mark + text
}

// wrapAroundCommands breaks text into lines of at most width cells. It never breaks a command, so that the user can
// copy it, and so a line may be longer.
func wrapAroundCommands(text string, width int) []string {
	var lines []string
	for _, word := range splitAroundCommands(text) {
		last := len(lines) - 1
		if last >= 0 && ansi.StringWidth(lines[last]+" "+word) <= width {
			lines[last] += " " + word
		} else {
			lines = append(lines, word)
		}
	}
	return lines
}

// splitAroundCommands splits text into words, of which a whole command is one. A command follows "run:", or begins with
// dht or sudo. It ends with its clause.
func splitAroundCommands(text string) (words []string) {
	inCommand := false
	previous := ""
	for word := range strings.SplitSeq(text, " ") {
		punctuated := strings.HasSuffix(previous, ",") || strings.HasSuffix(previous, ";")
		endsClause := punctuated || strings.HasPrefix(word, "(")
		if inCommand && !endsClause {
			words[len(words)-1] += " " + word
		} else {
			words = append(words, word)
			inCommand = previous == "run:" || word == "dht" || word == "sudo"
		}
		previous = word
	}
	return words
}
