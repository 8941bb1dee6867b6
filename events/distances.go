package events

import "time"

// Distances holds the round trips from one node to those that are not near it, in milliseconds by name.
type Distances map[string]int64

// To returns the round trip to a node, or 0 if that is near. d may be nil.
func (d *Distances) To(node string) time.Duration {
	if d == nil {
		return 0
	}
	return time.Duration((*d)[node]) * time.Millisecond
}
