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
		want        outcome
	}{
		"an outage during the trials":   {outageEnd: time.Second, want: changed},
		"an outage before the edit":     {outageEnd: -time.Second, want: exited},
		"the program was asked to exit": {outageEnd: time.Second, interrupted: true, want: exited},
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

			if got, _ := s.wait(); got != test.want {
				t.Errorf("%s: got outcome %d, want %d", name, got, test.want)
			}
		})
	}
}

func TestStartedAfter(t *testing.T) {
	edit := time.Now()
	heard := edit.Add(15 * time.Second)
	for name, test := range map[string]struct {
		node client.NodeStatus
		want bool
	}{
		"restarted":     {client.NodeStatus{Up: true, Heard: heard, Info: events.Info{UptimeMS: 14_000}}, true},
		"ran all along": {client.NodeStatus{Up: true, Heard: heard, Info: events.Info{UptimeMS: 16_000}}, false},
		"switched off":  {client.NodeStatus{Heard: heard}, false},
	} {
		if got := startedAfter(test.node, edit); got != test.want {
			t.Errorf("%s: got %t, want %t", name, got, test.want)
		}
	}
}
