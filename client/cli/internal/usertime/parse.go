// Package usertime reads times as people write them, in their own zone.
package usertime

import (
	"fmt"
	"regexp"
	"strings"
	"time"

	"dht/events"
)

// Layout prints a time as one word that [Parse] reads back exactly.
const Layout = "2006-01-02T15:04:05.000Z07:00"

var (
	longUnit    = regexp.MustCompile(`(?:(s)ec(?:ond)?|(m)in(?:ute)?|(h)(?:ou)?r|(d)ay|(w)eek)s?| |ago$`)
	article     = regexp.MustCompile(`^an? `)
	unixSeconds = regexp.MustCompile(`^@(\d+(?:\.\d+)?)$`)
	namedDay    = regexp.MustCompile(`(?i)^(today|yesterday)(?: at)? `)
	timeOfDay   = regexp.MustCompile(`^\d\d?:`)
)

// layouts are the accepted forms. ZONE stands for each of zoneLayouts.
var layouts = []string{
	"2006-01-02ZONE",
	"2006-01-02 15:04ZONE",
	"2006-01-02T15:04ZONE",
	"2006-01-02 15:04:05ZONE",
	"2006-01-02T15:04:05ZONE",
	"2006-01-02 3:04 PMZONE",
	"2006-01-02 3:04:05 PMZONE",
	// The output of date in English locales, and of date -R:
	"Mon Jan 2 15:04:05ZONE 2006",
	"Mon Jan 2 3:04:05 PMZONE 2006",
	"Mon 2 Jan 15:04:05ZONE 2006",
	"Mon 2 Jan 2006 15:04:05ZONE",
	"Mon 2 Jan 2006 3:04:05 PMZONE",
	"Mon, 2 Jan 2006 15:04:05ZONE",
}

var zoneLayouts = []string{"", "Z07:00", "Z0700", "Z07", " Z07:00", " Z0700", " Z07", " MST", "MST"}

// Age parses a time that is relative to the present, such as "10m", "2 hours ago" or "now".
func Age(text string) (age time.Duration, ok bool) {
	if text == "now" {
		return 0, true
	}
	// Rewrite the text as a duration: "an hour ago" becomes "1 hour ago", and then "1h".
	text = article.ReplaceAllString(text, "1 ")
	age, err := events.ParseDuration(longUnit.ReplaceAllString(text, "$1$2$3$4$5"))
	return age, err == nil && age >= 0
}

// Parse parses an [Age], a date, a time of today or yesterday, or "@" and Unix seconds. The default zone is that of
// now. It fails rather than guess which moment is meant.
func Parse(text string, now time.Time) (time.Time, error) {
	text = strings.Join(strings.Fields(text), " ")
	if age, ok := Age(text); ok {
		return now.Add(-age), nil
	}

	if m := unixSeconds.FindStringSubmatch(text); m != nil {
		sinceEpoch, err := time.ParseDuration(m[1] + "s")
		if err != nil {
			return time.Time{}, fmt.Errorf("%q is too large: @ takes seconds, as date +%%s prints them", text)
		}
		return time.Unix(0, int64(sinceEpoch)).In(now.Location()), nil
	}

	clock, daysAgo, isRelative := cutDay(text)
	if !isRelative {
		return parseDate(text, text, now)
	}

	// Parse twice. The first result shows which zone the text names, and today may be another date in that zone.
	onDayOf := func(today time.Time) string { return today.AddDate(0, 0, -daysAgo).Format(time.DateOnly) + " " + clock }
	t, err := parseDate(text, onDayOf(now), now)
	if err != nil {
		return t, err
	}
	return parseDate(text, onDayOf(now.In(t.Location())), now)
}

// cutDay splits a time of today or yesterday.
func cutDay(text string) (clock string, daysAgo int, ok bool) {
	m := namedDay.FindStringSubmatch(text)
	if m == nil {
		return text, 0, timeOfDay.MatchString(text)
	}
	if strings.EqualFold(m[1], "yesterday") {
		daysAgo = 1
	}
	return text[len(m[0]):], daysAgo, true
}

// parseDate parses full, which is the user's text with its date spelled out. text is only used in errors.
func parseDate(text, full string, now time.Time) (time.Time, error) {
	for _, layout := range layouts {
		for _, zone := range zoneLayouts {
			layout := strings.Replace(layout, "ZONE", zone, 1)
			t, err := time.ParseInLocation(layout, full, now.Location())
			switch {
			case err != nil:
				continue
			case zone == "":
				written, _ := time.Parse(layout, full) // it has just been parsed
				return inZone(text, written, now.Location())
			case strings.Contains(zone, "MST"):
				return t, checkAbbreviation(text, t, now.Location())
			}
			return t, nil
		}
	}
	return time.Time{}, fmt.Errorf("%q is not a time: write an age such as 10m or '2 hours ago', or a time such as "+
		"14:30, 'yesterday 18:00', '%s' or @%d", text, now.Format(time.DateTime), now.Unix())
}

// inZone returns the moment at which the clocks of zone showed the date and time of written, which was parsed as UTC.
// It fails if a change of the clocks has skipped or repeated that time.
func inZone(text string, written time.Time, zone *time.Location) (time.Time, error) {
	if zone == unknownZone {
		return time.Time{}, fmt.Errorf("%q needs an offset, because this machine's time zone is unknown: write it like "+
			"'%s +01:00', or set TZ to a name such as Europe/Berlin", text, written.Format(time.DateTime))
	}

	// Try the offsets of the day before and the day after, which differ around a change of the clocks.
	var found time.Time
	for _, days := range []int{-1, 1} {
		_, offset := written.AddDate(0, 0, days).In(zone).Zone()
		t := written.Add(-time.Duration(offset) * time.Second).In(zone)
		if _, actual := t.Zone(); actual != offset {
			continue
		}
		if !found.IsZero() && !found.Equal(t) {
			return time.Time{}, fmt.Errorf("%q occurred twice, because the clocks went back: write %s or %s",
				text, found.Format(time.RFC3339), t.Format(time.RFC3339))
		}
		found = t
	}

	if found.IsZero() {
		return time.Time{}, fmt.Errorf("%q was skipped when the clocks went forward: choose another time", text)
	}
	return found, nil
}

// checkAbbreviation rejects a zone abbreviation other than UTC, GMT or one of the local zone. Package time does not
// know the offset of such a zone, and would assume 0.
func checkAbbreviation(text string, t time.Time, local *time.Location) error {
	name, _ := t.Zone()
	if t.Location() == local || name == "UTC" || name == "GMT" {
		return nil
	}
	return fmt.Errorf("%q names a zone that is unknown here: replace %s by an offset such as +01:00", text, name)
}
