package keycmd

import (
	"fmt"
	"time"

	"dht/client/cli/internal/app"
	"dht/nodes/history"
)

// nearKeys counts the keys that were written very close to a requested time. History cannot tell whether such a write
// came before or after that time; see [client.DumpAtOptions.Near]. nearKeys holds the first few keys, for a warning.
type nearKeys struct {
	count int
	first [][]byte
}

func (n *nearKeys) add(key []byte) {
	n.count++
	if len(n.first) < maxPreviewKeys {
		n.first = append(n.first, key)
	}
}

// describe returns the warning, or "" if there are no keys. The warning suggests a later time, at which the doubtful
// writes are included. flag is the flag that takes the time: --at or --to.
func (n *nearKeys) describe(at time.Time, flag string) string {
	if n.count == 0 {
		return ""
	}

	// The state at this later time is sure to include every write that was acknowledged by the requested time.
	later := at.Add(history.Precision)
	if at.Nanosecond() == 0 { // it may have been rounded down
		later = later.Add(time.Second)
	}
	return fmt.Sprintf("%s%s changed within about a second of that time, and it is unclear whether before or after. "+
		"This command uses the state before that change. For the one after it, pass %s %s; or, for one key, a version "+
		"from dht history KEY.", app.Plural(n.count, "key"), nameSome(n.first, n.count), flag, later.Format(timeLayout))
}

func (n *nearKeys) warn(a *app.App, at time.Time, flag string) {
	if n.count > 0 {
		a.Warnf("%s", n.describe(at, flag))
	}
}
