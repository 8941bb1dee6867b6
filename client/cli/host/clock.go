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
		logged := time.Duration(0)
		for sleep(ctx, time.Minute+n.node.UntilHeartbeat()) == nil { // the machine is awake for the beat
			logged = logClockOffset(n.log, n.node.Members().ClockOff(n.node.Clock.Now()), logged)
		}
	})
	return watching.Wait
}

// logClockOffset says how far the clock is off where that is not what it said last, and returns what it said last.
func logClockOffset(log *slog.Logger, offset, logged time.Duration) time.Duration {
	if offset.Abs() <= monitor.ClockOff {
		offset = 0
	}
	switch {
	case (offset - logged).Abs() <= monitor.ClockOff:
		return logged
	case offset == 0:
		log.Info("this machine's clock is right again")
	default:
		log.Warn("this machine's clock is "+monitor.Ahead(offset)+" the other nodes': "+monitor.SetClock, "off", offset)
	}
	return offset
}
