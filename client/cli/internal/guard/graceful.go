package guard

import (
	"time"

	"dht/client/cli/internal/proc"
	"dht/events/util/uptime"
)

// A graceful stop lets a server stop its own workers, once they have finished their tasks. So a process gets SIGTERM
// only when its parent has exited. A parent may also be a script that never passes the signal on, so that wait is
// limited. No process gets SIGTERM twice, because many take a second one for an order to exit at once.
const (
	TerminateAllAfter = 7 * time.Second
	KillAfter         = 10 * time.Second
)

// Protect orders the guard to stop tree gracefully if the holder is gone.
func (g *Guard) Protect(tree *proc.Tree) {
	g.Send(Order{Tree: *tree, Terminate: Never, Kill: Never, Graceful: true})
}

// Stop is the result of a graceful stop.
type Stop struct {
	Late      bool  // some process got its SIGTERM only after TerminateAllAfter
	Killed    []int // the processes that were left after KillAfter
	Survivors []int // those of them that could not be killed
}

// StopGracefully stops a tree that [Guard.Protect] has named. The guard takes over if this process is killed meanwhile.
func (g *Guard) StopGracefully(clock uptime.Clock, tree *proc.Tree) Stop {
	return stopGracefully(clock, tree, func() { g.Protect(tree) })
}

// stopGracefully calls signaled whenever further processes have got SIGTERM.
func stopGracefully(clock uptime.Clock, tree *proc.Tree, signaled func()) (stop Stop) {
	began := clock.Elapsed()
	hasTerminatedAll := false
	for {
		switch elapsed := clock.Elapsed() - began; {
		case elapsed >= KillAfter:
			stop.Killed = tree.Running()
			stop.Survivors = AwaitExit(clock, tree, 0)
			return stop

		case hasTerminatedAll:

		case elapsed >= TerminateAllAfter:
			hasTerminatedAll = true
			stop.Late = tree.TerminateRest()
			signaled()

		case tree.TerminateRoots():
			signaled()
		}

		if len(tree.Running()) == 0 {
			return stop
		}
		time.Sleep(exitPoll)
	}
}
