package configs

import (
	"fmt"
	"time"

	"dht/events"
)

// parseHistory reads a retention such as "7d".
func parseHistory(text string) (time.Duration, error) {
	if text == "" || text == "off" {
		return 0, nil
	}
	d, err := events.ParseDuration(text)
	if err != nil || d != 0 && d < time.Second {
		return 0, inKey("history", fmt.Errorf(`%w: history = %q: write a duration of at least 1s, such as "7d", or "off"`,
			events.ErrConfig, text))
	}
	return d, nil
}

// FormatHistory returns a value of [Config.History] as it is written in a cluster file.
func FormatHistory(d time.Duration) string {
	const day = 24 * time.Hour
	switch {
	case d == 0:
		return "off"
	case d%day == 0:
		return fmt.Sprintf("%dd", d/day)
	}
	return d.String()
}
