package bus

import (
	"testing"
	"time"

	"dht/nodes/published"
)

func TestAbsence(t *testing.T) {
	type state struct {
		second     int64
		inMinority bool
		hub        HubLink
	}
	hub := func(second int64, server string, sent int64) state {
		return state{second: second, hub: HubLink{server, sent}}
	}

	for _, tt := range []struct {
		name    string
		checks  []state
		noticed int64
		want    string
	}{
		{"healthy", []state{{second: 1}, {second: 2}, {second: 5}}, 5, ""},
		{"frozen", []state{{second: 1}, {second: 5}, {second: 6}}, 6, awayFrozen},
		{"cut off 30 s before", []state{{second: 1, inMinority: true}, {second: 2}}, 31, awayInMinority},
		{"cut off earlier", []state{{second: 1, inMinority: true}, {second: 2}}, 32, ""},
		{"the same hub", []state{hub(1, "a", 5), hub(2, "a", 5), hub(3, "a", 9)}, 3, ""},
		{"no hub", []state{hub(1, "a", 5), hub(2, "", 0)}, 2, awayFromHub},
		{"another hub", []state{hub(1, "a", 5), hub(2, "b", 9)}, 2, awayFromHub},
		{"a new connection to the same hub", []state{hub(1, "a", 5), hub(2, "a", 1)}, 2, awayFromHub},
	} {
		a := absence{interval: time.Second}
		for _, s := range tt.checks {
			a.check(func() (time.Time, bool, HubLink) { return time.Unix(s.second, 0), s.inMinority, s.hub })
		}
		if got := a.explain(time.Unix(tt.noticed, 0)); got != tt.want {
			t.Errorf("%s: got %q, want %q", tt.name, got, tt.want)
		}
	}
}

// The NATS library reports only the start of an overflow. The gaps that follow are this node's fault too.
func TestAbsence_RemembersAnOverflow(t *testing.T) {
	var c Channels
	l := &listener{lost: func(published.Loss) {}}
	c.listeners.Store(l, nil)

	before := time.Now()
	c.reportLoss("why", awayBehind)
	if got := l.absence.explain(before); got != awayBehind {
		t.Errorf("got %q, want %q", got, awayBehind)
	}
}
