package heal

import "time"

// downtime measures how long other nodes have been unresponsive, on a clock that runs only while a majority responds.
//
// Time is counted in steps. A step ends once a majority has sent messages since it began. A step that takes too long is
// discarded: this node was asleep, paused or cut off, and could have missed a node that was up.
type downtime struct {
	since  time.Time // when the current step began
	counts map[string]time.Duration
}

// advance records which nodes have sent nothing during the current step. nodes is the number of voters.
func (d *downtime) advance(now time.Time, silent []string, nodes int, maxStep time.Duration) {
	step := now.Sub(d.since)
	switch {
	case step > maxStep:
		step = 0
	case !isMajority(nodes-len(silent), nodes):
		return
	}

	// A node that has sent a message drops out, so its count starts again.
	counts := make(map[string]time.Duration, len(silent))
	for _, name := range silent {
		if before, known := d.counts[name]; known {
			counts[name] = before + step
		} else {
			counts[name] = 0 // it may have joined during this step
		}
	}
	d.since = now
	d.counts = counts
}

func isMajority(some, all int) bool { return some > all/2 }
