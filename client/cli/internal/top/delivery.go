package top

import (
	"fmt"

	"dht/client/cli/internal/term"
	"dht/events"
)

// delivery returns a line for each queue and log that fits.
func (m Model) delivery() (lines []string) {
	for _, q := range m.queues {
		lines = append(lines, queueLine(q))
	}
	for _, l := range m.logs {
		lines = append(lines, fmt.Sprintf("%-8s %s  last entry %d", "log", term.Visible(l.Prefix), l.Last))
	}

	if space := max(2, m.height/6); len(lines) > space { // most of the screen is for the nodes
		more := len(lines) - (space - 1)
		lines = append(lines[:space-1], dim(fmt.Sprintf("and %d more queues and logs", more)))
	}
	return lines
}

func queueLine(q events.QueueInfo) string {
	due := fmt.Sprint(q.Due, " due")
	later := fmt.Sprint(q.Later, " leased or delayed")
	failed := fmt.Sprint(q.Failed, " failed")

	if overdue := q.OverdueFor(); overdue > 0 {
		due += fmt.Sprintf(" (oldest %v)", overdue)
	}
	if q.Failed > 0 {
		failed = yellow(failed)
	}
	line := fmt.Sprintf("%-8s %s  %s, %s, %s", "queue", term.Visible(q.Prefix), due, later, failed)
	if q.Partial {
		line += ", and more"
	}
	return line
}
