package guard

import (
	"fmt"
	"strings"
	"time"

	"dht/client/cli/internal/proc"
	"dht/client/internal/lease"
	"dht/events/util/uptime"
)

const (
	exitPoll = 20 * time.Millisecond // how often terminated processes are checked
	maxKills = 100                   // rounds of SIGKILL before a process counts as a survivor
)

// AwaitExit waits for the processes of a tree to exit, and kills those that are left at the deadline. It returns the
// ones that survive, such as those of another user.
func AwaitExit(clock uptime.Clock, tree *proc.Tree, deadline time.Duration) (survivors []int) {
	for clock.Elapsed() < deadline {
		if len(tree.Running()) == 0 {
			return nil
		}
		time.Sleep(min(exitPoll, Until(clock, deadline)))
	}
	for range maxKills {
		tree.Kill()
		survivors = tree.Running()
		if len(survivors) == 0 {
			break
		}
		time.Sleep(exitPoll)
	}
	return survivors
}

// Until returns how long to wait before checking again whether clock has reached t. The wait is capped, because Go's
// timers stop while the machine sleeps.
func Until(clock uptime.Clock, t time.Duration) time.Duration {
	return min(t-clock.Elapsed(), lease.MaxTimer)
}

// DescribeProcesses names processes in a message.
func DescribeProcesses(ids []int) string {
	if len(ids) == 1 {
		return fmt.Sprint("process ", ids[0])
	}
	return "processes " + strings.Trim(fmt.Sprint(ids), "[]")
}
