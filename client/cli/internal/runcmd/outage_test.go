package runcmd

import (
	"context"
	"io"
	"testing"
	"testing/synctest"
	"time"

	"dht/client"
	"dht/client/cli/internal/app"
	"dht/client/cli/internal/proc"
	"dht/client/cli/internal/term"
	"dht/events"
)

func TestSupervisor_TriesAgainAfterAnOutage(t *testing.T) {
	for name, test := range map[string]struct {
		outageEnd   time.Duration // after the edit
		interrupted bool
		extended    bool
		want        outcome
	}{
		"an outage during the trials":   {outageEnd: time.Second, want: changed},
		"an outage before the edit":     {outageEnd: -time.Second, want: exited},
		"the program was asked to exit": {outageEnd: time.Second, interrupted: true, want: exited},
		"the last try has failed too":   {outageEnd: time.Second, extended: true, want: exited},
	} {
		synctest.Test(t, func(t *testing.T) {
			ended := time.Now().Add(test.outageEnd)
			exit := make(chan int, 1)
			defer time.AfterFunc(time.Minute, func() { exit <- 0 }).Stop()

			s := &supervisor{
				app:      &app.App{Err: term.New(io.Discard)},
				argv:     []string{"blog"},
				signals:  &signals{interrupted: test.interrupted},
				outages:  func(_ context.Context, since time.Time) bool { return ended.After(since) },
				fallback: newFallback([]string{"A=old"}),
				job:      &proc.Job{Exited: exit},
			}
			s.adopt(environment{variables: []string{"A=new"}})
			s.fallback = fallenBack([]string{"A=old"}, []string{"A=new"})
			s.fallback.extended = test.extended

			if got, _ := s.wait(); got != test.want {
				t.Errorf("%s: got outcome %d, want %d", name, got, test.want)
			}
		})
	}
}

// A node stalls during the first trial, and answers again by the end of the second.
func TestSupervisor_RemembersAnOutageAtTheFirstFailure(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		stallEnd := time.Now().Add(retryDelay / 2)
		exit := make(chan int, 1)
		defer time.AfterFunc(time.Minute, func() { exit <- 0 }).Stop()

		s := &supervisor{
			app:      &app.App{Err: term.New(io.Discard)},
			argv:     []string{"blog"},
			signals:  &signals{},
			outages:  func(context.Context, time.Time) bool { return time.Now().Before(stallEnd) },
			fallback: newFallback([]string{"A=old"}),
			job:      &proc.Job{Exited: exit},
		}
		s.fallback.start()
		s.adopt(environment{variables: []string{"A=new"}})
		for range maxTrials {
			s.fallback.start()
			s.fallback.fail()
			s.prepareRetry("blog has failed")
		}
		s.fallback.start()

		if got, _ := s.wait(); got != changed {
			t.Errorf("got outcome %d, want another trial", got)
		}
	})
}

// An outage that does not end must not hold up a restart or an exit.
func TestOutageCheck_Stop(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		returned := false
		endless := outageWait(func(ctx context.Context, _ time.Time) bool {
			<-ctx.Done()
			returned = true
			return false
		})

		endless.start(time.Now(), outageCheck{}).stop()
		if !returned {
			t.Error("the check is still running")
		}
	})
}

// Each case is the state 15 s after an edit. All is well at the next check.
func TestOutage(t *testing.T) {
	edit := time.Now()
	before := edit.Add(-time.Second)
	after := edit.Add(time.Second)

	status := func(down, restarted string) (nodes []client.NodeStatus) {
		for name, share := range map[string]float64{"linux": 1, "mac": 1, "phone": 0} {
			n := client.NodeStatus{Name: name, Up: name != down, Expected: share, Heard: edit.Add(15 * time.Second)}
			n.Info.UptimeMS = 16_000
			if name == restarted {
				n.Info.UptimeMS = 14_000
			}
			nodes = append(nodes, n)
		}
		return nodes
	}

	for name, test := range map[string]struct {
		current                *time.Time
		local, down, restarted string
		continues, found       bool
	}{
		"all is well":            {current: &before, local: "mac"},
		"the watch is behind":    {local: "mac", continues: true, found: true},
		"the watch caught up":    {current: &after, local: "mac", found: true},
		"our node is down":       {current: &before, local: "mac", down: "mac", continues: true, found: true},
		"our leaf restarted":     {current: &before, local: "phone", restarted: "phone", found: true},
		"others have trouble":    {current: &before, local: "mac", down: "linux", restarted: "phone"},
		"a client and an owner":  {current: &before, restarted: "linux", found: true},
		"a client and the phone": {current: &before, down: "phone"},
	} {
		o := outage{since: edit, local: []string{test.local}}
		if got := o.continues(test.current, status(test.down, test.restarted)); got != test.continues {
			t.Errorf("%s: continues is %t, want %t", name, got, test.continues)
		}
		if got := o.continues(&before, status("", "")); got || o.found != test.found {
			t.Errorf("%s: in the end, continues is %t and found %t, want false and %t", name, got, o.found, test.found)
		}
	}
}

// A stall resets no uptime, and at several copies the watch stays current.
func TestOutage_Stall(t *testing.T) {
	for _, stall := range []time.Duration{0, outageCheckInterval / 2, 3 * outageCheckInterval} {
		synctest.Test(t, func(t *testing.T) {
			edit := time.Now()
			o := outage{since: edit, local: []string{"mac"}}

			found := o.awaitEnd(t.Context(), func() (*time.Time, []client.NodeStatus) {
				mac := client.NodeStatus{Name: "mac", Up: time.Since(edit) >= stall, Heard: time.Now()}
				mac.Info.UptimeMS = 3_600_000
				return &edit, []client.NodeStatus{mac}
			})
			if waited := time.Since(edit); found != (stall > 0) || waited < stall {
				t.Errorf("for a stall of %v, found is %t after %v", stall, found, waited)
			}
		})
	}
}

func TestPrefixWatch_NotesOutages(t *testing.T) {
	var w prefixWatch
	for _, marker := range []events.EventType{events.EventCurrent, events.EventBehind, events.EventCurrent} {
		w.noteMarker(marker)
		w.noteMarker(events.EventPut)
		if isCurrent := w.currentSince.Load() != nil; isCurrent != (marker == events.EventCurrent) {
			t.Errorf("after %s and a put, current is %t", marker, isCurrent)
		}
	}
}
