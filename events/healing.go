package events

import "time"

// Disk describes the file system of a node's data directory, in bytes. It is zero if the node cannot measure it.
type Disk struct {
	Free int64 `json:"free"`
	Size int64 `json:"size"`
}

// Healing is a node's state in the automatic removal of nodes that stay down. Package heal does that work.
type Healing struct {
	AfterMS int64 `json:"after_ms,omitempty"` // its heal_after setting; 0: off
	// DownMS is how long each other node has been down, excluding the time that this node was asleep or cut off.
	DownMS map[string]int64 `json:"down_ms,omitempty"`
	// Blocked holds the reason for each node that is down but cannot be removed.
	Blocked  map[string]string `json:"blocked,omitempty"`
	Removals []Removal         `json:"removals,omitempty"`
}

// Removal records the automatic removal of a node. It is written before the map changes; see [Removal.Done].
type Removal struct {
	Node         string    `json:"node"`
	Rule         string    `json:"rule"`
	Position     int       `json:"position"` // in the map, from 0
	Epoch        uint64    `json:"epoch"`    // of the first map without the node
	Time         time.Time `json:"time"`
	Acknowledged bool      `json:"acknowledged,omitempty"`
	Closed       bool      `json:"closed,omitempty"` // the node has rejoined, or must not
}

// Done reports whether the removal took place, according to the current map c.
func (r Removal) Done(c Cluster) bool { return c.Lost[r.Node] == r.Epoch }
