package queue

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"dht/events"
)

// countsLast is how long a home reuses its counts. Every new client requests a node's info, and counting a full window
// stops the offers meanwhile.
const countsLast = 250 * time.Millisecond

// Queues returns the queues whose home this node is, the most overdue first.
func (s *Server) Queues() (queues []events.QueueInfo) {
	s.mu.Lock()
	homes := slices.Collect(maps.Values(s.homes))
	s.mu.Unlock()

	for _, h := range homes {
		if h.ctx.Err() == nil && events.IsReportable(string(h.prefix)) {
			queues = append(queues, h.count())
		}
	}
	slices.SortFunc(queues, func(a, b events.QueueInfo) int {
		return cmp.Or(cmp.Compare(b.Overdue, a.Overdue), cmp.Compare(a.Prefix, b.Prefix))
	})
	return queues[:min(len(queues), events.MaxReported)]
}

// count returns the counts of the home's window.
func (h *home) count() events.QueueInfo {
	h.mu.Lock()
	defer h.mu.Unlock()
	if time.Since(h.countedAt) < countsLast {
		return h.counts
	}

	q := events.QueueInfo{Prefix: string(h.prefix), Partial: h.index.complete != unbounded || h.behind != nil}
	now := h.now()
	for _, e := range h.index.order {
		q.CountJob(e.Due, now)
	}
	for _, isParked := range h.index.ignored {
		if isParked {
			q.Failed++
		} else {
			q.Ignored++
		}
	}

	h.counts = q
	h.countedAt = time.Now()
	return q
}

// hasKeysToReport reports whether the home has a job, or a parked one.
func (h *home) hasKeysToReport() bool {
	q := h.count()
	return q.Due+q.Later+q.Failed > 0
}
