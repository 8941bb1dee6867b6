package txn

import (
	"maps"
	"strconv"
	"sync"
	"time"

	"dht/events"
)

// logReportLasts is how long a log is reported after this node has last appended to it.
const logReportLasts = time.Hour

// recentLogs has the last numbers of the logs to which this node has appended. It is safe for concurrent use.
type recentLogs struct {
	mu     sync.Mutex
	byName map[string]lastAppend
}

type lastAppend struct {
	number int64
	at     time.Time
}

// NoteLogs records the log entries of c, which has been committed, for [Manager.Logs].
func (m *Manager) NoteLogs(c *Commit) {
	if c.Includes == 0 {
		return
	}
	r := &m.recentLogs
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.byName == nil {
		r.byName = map[string]lastAppend{}
	}

	for i, result := range c.answer.Results {
		name := string(c.entries[i].Key)
		_, isKnown := r.byName[name]
		hasRoom := isKnown || len(r.byName) < events.MaxReported
		if isLogEntry(c.entries[i]) && hasRoom && events.IsReportable(name) {
			number, _ := strconv.ParseInt(result.Sum, 10, 64) // applyCommit has formatted it
			r.byName[name] = lastAppend{number, m.node.Clock.Now()}
		}
	}
}

// Logs returns the logs to which this node has recently appended, in any order.
func (m *Manager) Logs() (logs []events.LogInfo) {
	r := &m.recentLogs
	r.mu.Lock()
	defer r.mu.Unlock()

	now := m.node.Clock.Now()
	maps.DeleteFunc(r.byName, func(_ string, last lastAppend) bool { return now.Sub(last.at) > logReportLasts })
	for name, last := range r.byName {
		logs = append(logs, events.LogInfo{Prefix: name, Last: last.number})
	}
	return logs
}
