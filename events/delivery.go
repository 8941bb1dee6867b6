package events

import (
	"time"
	"unicode/utf8"
)

// MaxReported is the number of queues, and of logs, that a node's [Info] has at most.
const MaxReported = 100

// IsReportable reports whether a queue or a log may appear in an [Info], which must fit in a message, and as a label of
// metrics.
func IsReportable(prefix string) bool { return len(prefix) <= 256 && utf8.ValidString(prefix) }

// QueueInfo counts the keys of a queue; see package job.
type QueueInfo struct {
	Prefix  string `json:"prefix"`
	Due     int    `json:"due"`
	Later   int    `json:"later"` // leased or delayed
	Failed  int    `json:"failed"`
	Ignored int    `json:"ignored"` // keys that are no jobs
	Overdue int64  `json:"overdue"` // for how many milliseconds the oldest job has been due
	// Partial means that there may be further jobs.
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

// LogInfo describes a log; see package eventlog.
type LogInfo struct {
	Prefix string `json:"prefix"`
	Last   int64  `json:"last"` // the number of its last entry
}
