package redis

import (
	"log/slog"
	"regexp"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

func TestWarning_OnceAMinuteWithACount(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var log strings.Builder
		w, logger := newWarning(), slog.New(slog.NewTextHandler(&log, nil))
		for second := range 150 {
			w.log(logger, "again", "second", second)
			time.Sleep(time.Second)
		}
		got := regexp.MustCompile(`second=.*`).FindAllString(log.String(), -1)
		if want := []string{"second=0 times=1", "second=60 times=60", "second=120 times=60"}; !slices.Equal(got, want) {
			t.Errorf("logged %q, want %q", got, want)
		}
	})
}
