package keycmd

import (
	"context"
	"fmt"
	"math"
	"regexp"
	"strings"
	"time"

	"dht/client"
	"dht/client/cli/internal/app"
	"dht/events"
	"dht/nodes/history"
)

// timeLayout prints a time as one word that [parseTime] reads back exactly.
const timeLayout = "2006-01-02T15:04:05.000Z07:00"

var longUnit = regexp.MustCompile(`(?:(s)ec(?:ond)?|(m)in(?:ute)?|(h)(?:ou)?r|(d)ay|(w)eek)s?| |ago$`)

// parseTime parses an age, a date with an optional time, or a time of today. The default zone is that of now.
func parseTime(text string, now time.Time) (time.Time, error) {
	if text == "now" {
		return now, nil
	}
	if age, err := events.ParseDuration(longUnit.ReplaceAllString(text, "$1$2$3$4$5")); err == nil && age >= 0 {
		return now.Add(-age), nil
	}
	for _, full := range []string{strings.Replace(text, " ", "T", 1), now.Format("2006-01-02T") + text} {
		full = strings.Replace(strings.ReplaceAll(full, " ", ""), "UTC", "Z", 1)
		for _, clock := range []string{"", "T15:04", "T15:04:05"} {
			for _, zone := range []string{"", "Z07:00", "Z0700"} {
				if t, err := time.ParseInLocation(time.DateOnly+clock+zone, full, now.Location()); err == nil {
					return t, nil
				}
			}
		}
	}
	return time.Time{}, fmt.Errorf("%w%q is not a time: write an age such as 10m or '2 hours ago', or a time such as "+
		"14:30 or '%s'", app.ErrUsage, text, now.Format(time.DateTime))
}

// resolveTime interprets text on the cluster's clock, and tells the user the result.
func resolveTime(ctx context.Context, a *app.App, c *client.Client, text string) (time.Time, error) {
	start := time.Now()
	now, err := c.Checkpoint(ctx)
	if err != nil {
		return time.Time{}, err
	}
	t, err := parseTime(text, now)
	if t.Before(now) { // an age must not shrink by the wait for the checkpoint
		t, err = parseTime(text, now.Add(-time.Since(start).Truncate(history.FirstMark)))
	}
	if err == nil && !t.After(now) {
		a.Notef("as of %s, %v ago", t.Format(timeLayout), now.Sub(t).Round(time.Second))
	}
	return t, err
}

// awaitMarks replaces [client.Client.Checkpoint] for a user who may not make the nodes mark their writes.
func awaitMarks(ctx context.Context, c *client.Client) (time.Time, error) {
	select {
	case <-time.After(history.MarkInterval + 2*history.FirstMark):
	case <-ctx.Done():
	}
	nodes, err := c.Status(ctx)
	slowest := int64(math.MaxInt64)
	for _, n := range nodes {
		if n.Info.Date > 0 {
			slowest = min(slowest, n.Info.Date)
		}
	}
	return time.UnixMilli(slowest - 1), err
}
