package usertime

import (
	"os"
	"runtime"
	"strings"
	"testing"
	"time"
)

// berlinNow returns half past midnight on the day after summer time has ended.
func berlinNow(t *testing.T) time.Time {
	berlin, err := time.LoadLocation("Europe/Berlin")
	if err != nil {
		t.Fatal(err)
	}
	return time.Date(2026, 10, 26, 0, 30, 0, 0, berlin)
}

func TestParse(t *testing.T) {
	for text, want := range map[string]string{
		"yesterday 18:00":                 "2026-10-25T17:00:00Z",
		"Yesterday at 1:00":               "2026-10-24T23:00:00Z",
		"yesterday 6:00 PM":               "2026-10-25T17:00:00Z",
		"23:15 +00:00":                    "2026-10-25T23:15:00Z",
		"an hour ago":                     "2026-10-25T22:30:00Z",
		"today 0:15":                      "2026-10-25T23:15:00Z",
		"@1790000000":                     "2026-09-21T14:13:20Z",
		"@1790000000.25":                  "2026-09-21T14:13:20.25Z",
		"Thu Oct  1 14:30:00 CEST 2026\n": "2026-10-01T12:30:00Z",
		"Sun Oct 25 02:30:00 CEST 2026":   "2026-10-25T00:30:00Z",
		"Sun Oct 25 02:30:00 CET 2026":    "2026-10-25T01:30:00Z",
		"Thu Oct  1 02:30:00 PM UTC 2026": "2026-10-01T14:30:00Z",
		"Thu 01 Oct 2026 02:30:00 PM +03": "2026-10-01T11:30:00Z",
		"Thu  1 Oct 14:30:00 GMT 2026":    "2026-10-01T14:30:00Z",
		"Thu, 01 Oct 2026 14:30:00 +0545": "2026-10-01T08:45:00Z",
		"2026-10-01T14:30:00,5+02:00":     "2026-10-01T12:30:00.5Z",
	} {
		got, err := Parse(text, berlinNow(t))
		if err != nil || got.UTC().Format(time.RFC3339Nano) != want {
			t.Errorf("Parse(%q) = %v, %v; want %s", text, got, err, want)
		}
	}
}

func TestParse_RefusesToGuess(t *testing.T) {
	for text, want := range map[string]string{
		"yesterday 2:30":               "write 2026-10-25T02:30:00+02:00 or 2026-10-25T02:30:00+01:00",
		"2026-03-29 02:30":             "was skipped",
		"Thu Oct  1 14:30:00 PDT 2026": "replace PDT by an offset",
		"@1790000000000":               "takes seconds",
		"yesterday":                    "is not a time",
	} {
		if got, err := Parse(text, berlinNow(t)); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("Parse(%q) = %v, %v; want an error with %q", text, got, err, want)
		}
	}
}

func TestParse_UnknownZoneNeedsAnOffset(t *testing.T) {
	now := berlinNow(t).In(unknownZone)
	for _, text := range []string{"0:20", "yesterday 18:00", "2026-10-01"} {
		if got, err := Parse(text, now); err == nil || !strings.Contains(err.Error(), "needs an offset") {
			t.Errorf("Parse(%q) = %v, %v; want a request for an offset", text, got, err)
		}
	}
	for _, text := range []string{"10m", "0:20 +01:00", "23:20 UTC", "2026-10-25T23:20:00.000Z"} {
		if got, err := Parse(text, now); err != nil || now.Sub(got) != 10*time.Minute {
			t.Errorf("Parse(%q) = %v, %v; want ten minutes ago", text, got, err)
		}
	}
}

func TestZone_WithoutZoneFiles(t *testing.T) {
	for _, tt := range []struct{ tz, android, want string }{
		{want: "unknown"},
		{tz: "Europe/Nowhere", want: "unknown"},
		{tz: "CET-1CEST,M3.5.0,M10.5.0/3", want: "unknown"},
		{tz: "UTC", want: "UTC"},
		{android: "Asia/Tokyo", want: "Asia/Tokyo"},
		{tz: ":America/Lima", android: "Asia/Tokyo", want: "America/Lima"},
	} {
		zone := system{
			lookupEnv:   func(string) (string, bool) { return tt.tz, tt.tz != "" },
			readFile:    func(string) ([]byte, error) { return nil, os.ErrNotExist },
			androidZone: func() string { return tt.android },
		}.zone()
		got := zone.String()
		if zone == unknownZone {
			got = "unknown"
		}
		if got != tt.want {
			t.Errorf("%+v: the zone is %s", tt, got)
		}
	}
}

func TestZone_FixedOffsets(t *testing.T) {
	for tz, want := range map[string]string{"UTC0": "UTC +00:00", "IST-5:30": "IST +05:30", "<-03>3": "-03 -03:00"} {
		zone := system{}.load(tz)
		if got := time.Now().In(zone).Format("MST -07:00"); zone == unknownZone || got != want {
			t.Errorf("TZ=%s: got %s, want the known zone %s", tz, got, want)
		}
	}
}

func TestSetLocal(t *testing.T) {
	if runtime.GOOS == "windows" {
		t.Skip("Windows has no TZ")
	}
	pointer, unknown := time.Local, unknownZone
	t.Cleanup(func() {
		SetLocal() // TZ is restored by then
		unknownZone = unknown
	})

	t.Setenv("TZ", "IST-5:30")
	SetLocal()
	if got := time.Unix(0, 0).Format("15:04 MST"); got != "05:30 IST" {
		t.Errorf("the epoch is at %s, want 05:30 IST", got)
	}
	if got := time.Local.String(); got != "IST" {
		t.Errorf("the local zone is %s, want IST", got)
	}
	if time.Local != pointer {
		t.Error("time.Local was assigned, which races with goroutines that init functions have started")
	}

	t.Setenv("TZ", "Nowhere/Town")
	SetLocal()
	if got, err := Parse("2026-10-01", time.Now()); err == nil || !strings.Contains(err.Error(), "needs an offset") {
		t.Errorf("Parse() in an unknown zone = %v, %v; want a request for an offset", got, err)
	}
}
