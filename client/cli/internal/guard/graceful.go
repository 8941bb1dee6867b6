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
	terminateAllAfter = 7 * time.Second
	killAfter         = 10 * time.Second
)

// Protect orders the guard to stop tree gracefully if the holder is gone.
func (g *Guard) Protect(tree *proc.Tree) {
	g.Send(Order{Tree: *tree, Terminate: Never, Kill: Never, Graceful: true})
}

// StopGracefully stops a tree that [Guard.Protect] has named, and returns the processes that survive. The guard takes
// over if this process is killed meanwhile.
func (g *Guard) StopGracefully(clock uptime.Clock, tree *proc.Tree) (survivors []int) {
	return stopGracefully(clock, tree, func() { g.Protect(tree) })
}

// stopGracefully calls signaled whenever further processes have got SIGTERM.
func stopGracefully(clock uptime.Clock, tree *proc.Tree, signaled func()) (survivors []int) {
	began := clock.Elapsed()
	for clock.Elapsed() < began+terminateAllAfter {
		if tree.TerminateRoots() {
			signaled()
		}
		if len(tree.Running()) == 0 {
			return nil
		}
		time.Sleep(exitPoll)
	}

	tree.TerminateRest()
	signaled()
	return AwaitExit(clock, tree, began+killAfter)
}
