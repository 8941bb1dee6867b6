package events

import (
	"fmt"
	"math"
	"regexp"
	"strings"
	"time"
)

// ParseDuration is like [time.ParseDuration], and also accepts days (d) and weeks (w), as in "7d" or "1d12h".
// A day is 24 hours.
func ParseDuration(text string) (time.Duration, error) {
	const day = 24 * time.Hour
	invalid := fmt.Errorf("%q is not a duration: write a number with its unit, as in 10s, 5m, 24h or 7d", text)
	if !strings.ContainsAny(text, "dw") {
		d, err := time.ParseDuration(text)
		if err != nil {
			return 0, invalid
		}
		return d, nil
	}

	// The groups are the sign, the weeks, the days, and a rest that package time can parse.
	parts := regexp.MustCompile(`^([+-]?)(?:([\d.]+)w)?(?:([\d.]+)d)?([\d.][^dw]*)?$`).FindStringSubmatch(text)
	if parts == nil {
		return 0, invalid
	}

	// Weeks and days are parsed as hours and then multiplied, which allows fractions such as 1.5d.
	var sum time.Duration
	for _, p := range []struct {
		number, unit string
		factor       time.Duration
	}{{parts[2], "h", 7 * day / time.Hour}, {parts[3], "h", day / time.Hour}, {parts[4], "", 1}} {
		if p.number == "" {
			continue
		}
		d, err := time.ParseDuration(p.number + p.unit)
		if err != nil || d > (math.MaxInt64-sum)/p.factor {
			return 0, invalid
		}
		sum += d * p.factor
	}

	if parts[1] == "-" {
		sum = -sum
	}
	return sum, nil
}
