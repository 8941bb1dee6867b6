package store

import (
	"testing"
	"testing/synctest"
	"time"
)

// pause lets time pass without ticks, as in a frozen process.
func (s *stopwatch) pause(d time.Duration) {
	synctest.Wait()
	s.mu.Lock()
	defer s.mu.Unlock()
	s.timer.Stop()
	time.Sleep(d)
	s.timer.Reset(0)
}

func TestJournal_PauseIsNotDiskTime(t *testing.T) {
	for name, c := range map[string]struct{ before, pause, after time.Duration }{
		"fast disk":   {pause: 3 * time.Second},
		"short pause": {pause: 300 * time.Millisecond, after: time.Millisecond},
		"slow disk":   {before: time.Second, pause: time.Hour, after: 2 * time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var j Journal
				err := j.timer.measure(1, func() error {
					time.Sleep(c.before)
					j.timer.watch.pause(c.pause)
					if got := j.DiskWait(); got != c.before {
						t.Errorf("disk wait after the pause is %v, want %v", got, c.before)
					}
					time.Sleep(c.after)
					return nil
				})
				if err != nil {
					t.Fatal(err)
				}
				if got, want := j.SyncTime(), c.before+c.after; got != want {
					t.Errorf("sync time is %v, want %v", got, want)
				}
			})
		})
	}
}
