package replica

import (
	"strconv"

	"dht/events"
)

// FillPromises promises v for so many other keys that the table of promises overflows.
func (n *Node) FillPromises(v events.Version) {
	for i := range maxPromises + 1 {
		n.promises.promise([]byte(strconv.Itoa(i)), v)
	}
}
