package sim

import (
	"fmt"
	"testing"
	"time"

	"dht/events"
	"dht/nodes/coordinator"
	"dht/nodes/peers"
)

// One owner is dead, and another pauses. A get waits for the pause alone, even if the remaining copies differ.
func TestScenario_GetBesideDeadAndPausedOwners(t *testing.T) {
	const pause = 200 * time.Millisecond
	for _, tt := range []struct {
		newest    string // the value on the owner that pauses
		isRetried bool   // an earlier message to the dead owner times out during the pause, which resets its health
	}{{"100", false}, {"101", false}, {"101", true}} {
		t.Run(fmt.Sprint(tt.newest, " ", tt.isRetried), func(t *testing.T) {
			s := newForwarder(t, 3, 3)
			if tt.newest != "100" {
				s.plant(s.newRecord(tt.newest), "n3")
			}
			s.machine("n1").suspend(time.Minute)
			s.firstNode().LowerHealth(peers.Slow + 1)
			s.machine("n3").suspend(pause)
			if tt.isRetried {
				s.after(pause-time.Millisecond, func() {
					s.firstNode().RecordAnswer(peers.KindGet, time.Time{}, &peers.NoAnswer{Sent: true, Overdue: true})
				})
			}

			begun := s.now
			replies := 0
			check := func(a events.Answer, err error) {
				replies++
				if took := s.now - begun; err != nil || string(a.Value) != tt.newest || took > 2*pause {
					t.Errorf("got %q, %v after %v", a.Value, err, took)
				}
			}

			gateway := s.machine("n2").process.gateway
			gateway.shared.Do(events.OpGet, events.Request{Key: s.key}, 0, check)
			gateway.run(func(b *coordinator.Batch) {
				b.Submit(events.OpGet, events.Request{Key: s.key})
				b.Wait()
				check(b.Outcome(0))
			})
			s.run(s.now + 20*time.Second)
			if replies != 2 {
				t.Errorf("two gets had %d replies", replies)
			}
		})
	}
}

func TestScenario_GetBesideTwoDeadOwners(t *testing.T) {
	s := newForwarder(t, 3, 3)
	s.machine("n1").suspend(time.Minute)
	s.machine("n3").suspend(time.Minute)

	var got error
	gateway := s.machine("n2").process.gateway
	gateway.shared.Do(events.OpGet, events.Request{Key: s.key}, 0, func(_ events.Answer, err error) { got = err })
	s.run(s.now + 5*time.Second)
	if events.CodeOf(got) != events.ErrOwnerOffline {
		t.Errorf("after 5 s: got %v, want %v", got, events.ErrOwnerOffline)
	}
}
