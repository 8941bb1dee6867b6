package host

import (
	"context"
	"log/slog"
	"sync"
	"time"

	"dht/client/monitor"
)

// watchClock has the log say that the machine's clock is wrong, until ctx ends; stop waits for that.
func (n *Node) watchClock(ctx context.Context) (stop func()) {
	var watching sync.WaitGroup
	watching.Go(func() {
		said := time.Duration(0)
		for wait(ctx, time.Minute+n.node.UntilHeartbeat()) == nil { // the machine is awake for the beat
			said = remarkClock(n.log, n.node.Members().ClockOff(n.node.Clock.Now()), said)
		}
	})
	return watching.Wait
}

// remarkClock says how far the clock is off where that is not what it said last, and returns what it said last.
func remarkClock(log *slog.Logger, off, said time.Duration) time.Duration {
	if off.Abs() <= monitor.ClockOff {
		off = 0
	}
	switch {
	case (off - said).Abs() <= monitor.ClockOff:
		return said
	case off == 0:
		log.Info("this machine's clock is right again")
	default:
		log.Warn("this machine's clock is "+monitor.Ahead(off)+" the other nodes': "+monitor.SetClock, "off", off)
	}
	return off
}
