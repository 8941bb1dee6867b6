package events

import "time"

// QueueInfo counts the keys of a queue; see package job.
type QueueInfo struct {
	Prefix  string `json:"prefix"`
	Due     int    `json:"due"`
	Later   int    `json:"later"` // leased or delayed
	Failed  int    `json:"failed"`
	Ignored int    `json:"ignored"` // keys that are no jobs
	Overdue int64  `json:"overdue"` // for how many milliseconds the oldest job has been due
	// Partial means that there are further jobs, which are due later than all that are counted.
	Partial bool `json:"partial,omitempty"`
}

// CountJob adds a job that is due from the given time on, in Unix milliseconds.
func (q *QueueInfo) CountJob(due int64, now time.Time) {
	if due > now.UnixMilli() {
		q.Later++
		return
	}
	q.Due++
	q.Overdue = max(q.Overdue, now.UnixMilli()-due)
}

// OverdueFor returns Overdue in whole seconds.
func (q *QueueInfo) OverdueFor() time.Duration {
	return (time.Duration(q.Overdue) * time.Millisecond).Truncate(time.Second)
}

// LogInfo describes a log for which readers wait; see package eventlog.
type LogInfo struct {
	Prefix string `json:"prefix"`
	Last   int64  `json:"last"` // the number of its last entry
}
