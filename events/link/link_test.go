package link_test

import (
	"testing"
	"time"

	"dht/events/link"
)

const ms = time.Millisecond

// path feeds consecutive round trips into an estimate.
type path struct {
	link.Estimate
	now time.Time
}

func (p *path) exchange(times int, took time.Duration) {
	for range times {
		p.Observe(p.now, p.now.Add(took))
		p.now = p.now.Add(took)
	}
}

func TestEstimate_FastLinkKeepsDefaults(t *testing.T) {
	var p path
	for range 2 {
		if hedge, timeout := p.HedgeDelay(), p.Timeout(2*time.Second); hedge != 50*ms || timeout != 2*time.Second {
			t.Errorf("hedge delay %s, timeout %s; want 50ms, 2s", hedge, timeout)
		}
		p.exchange(100, ms)
	}
}

func TestEstimate_LearnsDistance(t *testing.T) {
	var p path
	p.exchange(100, ms)
	p.exchange(8, 400*ms)
	if d, hedge := p.Distance(), p.HedgeDelay(); d != 400*ms || hedge < 400*ms {
		t.Errorf("after 8 round trips of 400ms: distance %s, hedge delay %s", d, hedge)
	}
	p.exchange(50, 400*ms)
	if timeout := p.Timeout(2 * time.Second); timeout < 7*time.Second || timeout > 9*time.Second {
		t.Errorf("timeout %s, want about 8s", timeout)
	}
	p.exchange(1, ms)
	if d := p.Distance(); d != ms {
		t.Errorf("distance %s after a round trip of 1ms", d)
	}
}

func TestEstimate_PauseCountsOnce(t *testing.T) {
	var p path
	p.exchange(100, ms)
	for range 20 { // all in flight during one pause
		p.Observe(p.now, p.now.Add(10*time.Second))
	}
	if hedge, timeout := p.HedgeDelay(), p.Timeout(2*time.Second); hedge > 150*ms || timeout != 2*time.Second {
		t.Errorf("hedge delay %s, timeout %s after one pause", hedge, timeout)
	}
	if link.IsFar(p.Distance(), ms) {
		t.Errorf("distance %s after one pause", p.Distance())
	}
}

func TestEstimate_SteadyDistance(t *testing.T) {
	var busy, far path
	for _, took := range []time.Duration{30, 90, 45, 200, 31, 60, 120, 25, 70, 150, 55, 40, 300, 80, 35} {
		busy.exchange(1, took*ms)
		far.exchange(1, (150+took/30)*ms)
		if d := busy.SteadyDistance(); d != 0 {
			t.Fatalf("SteadyDistance of an overloaded peer = %s, want 0", d)
		}
	}
	if d := far.SteadyDistance(); d != 151*ms {
		t.Errorf("SteadyDistance of a distant peer = %s, want 151ms", d)
	}
	if far.exchange(1, ms); far.SteadyDistance() != ms {
		t.Errorf("SteadyDistance after a fast round trip = %s, want 1ms", far.SteadyDistance())
	}
}

func TestEstimate_FirstSampleIsAPause(t *testing.T) {
	var p path
	for range 20 {
		p.Observe(p.now, p.now.Add(20*time.Second))
	}
	p.now = p.now.Add(20 * time.Second)
	p.exchange(1, ms)
	if hedge := p.HedgeDelay(); hedge != link.MinHedgeDelay {
		t.Errorf("hedge delay %s, want the minimum", hedge)
	}
}

func TestTransferTime(t *testing.T) {
	for bytes, want := range map[int]time.Duration{100: 0, 32 << 10: 2 * time.Second, 1 << 20: 52 * time.Second,
		64 << 20: link.MaxWait} {
		if got := link.TransferTime(bytes); got != want {
			t.Errorf("TransferTime(%d) = %s, want %s", bytes, got, want)
		}
	}
}
