package txn

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"dht/events"
)

func (f *fixture) appendToLog(log string) {
	f.t.Helper()
	c, err := f.NewCommit([]events.Request{{Key: []byte(log), Value: []byte("v"), Update: events.UpdateLog}})
	if err == nil {
		err = f.Run(f.batch(), events.LevelQuorum, &c.Txn)
	}
	if err != nil {
		f.t.Fatal(err)
	}
	f.NoteLogs(c)
}

func TestLogs_AreLimitedAndExpire(t *testing.T) {
	inCluster(t, "logs", 3, func(t *testing.T, f *fixture) {
		for i := range events.MaxReported + 1 {
			f.appendToLog(fmt.Sprint("log", i, "/"))
		}
		f.Advance(logReportLasts - time.Minute)
		f.appendToLog("log0/")
		if got := len(f.Logs()); got != events.MaxReported {
			t.Errorf("%d logs are reported, want %d", got, events.MaxReported)
		}

		f.Advance(2 * time.Minute)
		if got := fmt.Sprint(f.Logs()); got != "[{log0/ 2}]" {
			t.Errorf("got %s, want only the log with a recent entry", got)
		}
	})
}

// The rule of linux claims all keys of the first log.
func TestExplainLog(t *testing.T) {
	inCluster(t, "logs", 1, func(t *testing.T, f *fixture) {
		for log, wantAdvice := range map[string]bool{"log/": false, "": true} {
			err := f.ExplainLog(events.ErrOwnerOffline, []byte(log))
			if strings.Contains(err.Error(), "dht apply") != wantAdvice {
				t.Errorf("%q: got %v, want advice = %v", log, err, wantAdvice)
			}
		}
	})
}
