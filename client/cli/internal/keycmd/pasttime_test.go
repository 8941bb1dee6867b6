package keycmd

import (
	"testing"
	"time"

	"dht/client/cli/internal/app"
	"dht/client/restore"
)

func TestParseTime(t *testing.T) {
	now := time.Date(2026, 3, 1, 15, 0, 0, 0, time.FixedZone("CET", 3600))
	for text, age := range map[string]string{
		"now": "0", "0s": "0", "10m": "10m", "500ms": "500ms", "10 minutes ago": "10m", "1 hour 5 min": "65m",
		"2d": "48h", "1 week ago": "168h", "5 seconds": "5s", "14:30": "30m", "9:00:30": "5h59m30s", "2026-03-01": "15h",
		"2026-02-28 15:00": "24h", "2026-03-01T13:59:59.999Z": "1ms", "2026-03-01 14:00:00 +0200": "2h", "13:00 UTC": "1h",
		now.Format(timeLayout): "0",
	} {
		want, _ := time.ParseDuration(age)
		if got, err := parseTime(text, now); err != nil || now.Sub(got) != want {
			t.Errorf("parseTime(%q) = %v, %v; want %v ago", text, got, err, want)
		}
	}
	for _, text := range []string{"", "10", "-5m", "ago", "2 months ago", "25:00", "2026-02-30", "14:30 PST"} {
		if got, err := parseTime(text, now); err == nil {
			t.Errorf("parseTime(%q) = %v, want an error", text, got)
		}
	}
}

func TestRestoreCommand_Quotes(t *testing.T) {
	keys := [][]byte{[]byte("-a"), []byte("it's $x"), []byte("~"), []byte("\x1b\xff")}
	got := restoreCommand(&app.App{}, time.UnixMilli(1).UTC(), restore.Options{Keys: keys, Delete: true})
	const want = ` restore --to 1970-01-01T00:00:00.001Z --delete -- -a 'it'\''s $x' '~' $'\x1b\xff'`
	if got != "dht"+want && got != "go run ."+want {
		t.Errorf("got %s\nwant dht%s", got, want)
	}
}

func TestCheckClocksAgree(t *testing.T) {
	at := time.Date(2026, 3, 1, 14, 30, 0, 0, time.UTC)
	for _, tt := range []struct {
		text    string
		ahead   time.Duration
		refused bool
	}{
		{"14:30", time.Second, false},
		{"14:30", time.Hour, true},
		{"2026-03-01T14:30:00Z", -time.Minute, true},
		{"10m", time.Hour, false},
		{at.Format(timeLayout), time.Hour, false},
	} {
		if err := checkClocksAgree(tt.text, at, tt.ahead); (err != nil) != tt.refused {
			t.Errorf("%+v: got %v", tt, err)
		}
	}
}
