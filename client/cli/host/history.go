package host

import (
	"cmp"
	"time"

	"dht/configs"
	"dht/events"
	"dht/nodes/settings"
)

// retention returns for how long a node keeps history, the overwritten values that undo needs. The settings override
// the cluster file. stated is false if neither has a value.
func retention(s *settings.Store, c *configs.Config) (age time.Duration, stated bool) {
	age = s.Duration(settings.History, -1)
	if age >= 0 {
		return age, true
	}
	return c.History, c.History > 0 || c.HistoryOff
}

// historySize returns how many bytes of history a node keeps.
func historySize(s *settings.Store, c *configs.Config) int64 {
	return s.Number(settings.HistorySize, cmp.Or(c.HistorySize, events.DefaultHistorySize))
}

// historyClock returns a function that reads the expiry clock c, or returns the zero time before c has been started.
func historyClock(c *events.Calendar) func() time.Time {
	return func() time.Time {
		if c.Begun().IsZero() {
			return time.Time{}
		}
		return c.Now()
	}
}
