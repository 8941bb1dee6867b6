package keycmd

import (
	"fmt"
	"time"

	"dht/client/cli/internal/app"
	"dht/nodes/history"
)

// nearKeys counts the keys that were written so near a requested time that history cannot tell whether before or after;
// see [client.DumpAtOptions.Near]. It holds the first few, for a warning.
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

// describe says how to get the other values with flag, which is --at or --to. It returns "" if there are no keys.
func (n *nearKeys) describe(at time.Time, flag string) string {
	if n.count == 0 {
		return ""
	}

	// A write is sure to be part of the state this much later.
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
