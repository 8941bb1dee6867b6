package monitor

import (
	"cmp"
	"slices"

	"dht/client"
	"dht/events"
)

// Queues returns the queues that the nodes report, the most overdue first. Several nodes report a queue for a while
// after its home has changed.
func Queues(nodes []client.NodeStatus) (queues []events.QueueInfo) {
	for _, n := range nodes {
		queues = append(queues, n.Info.Queues...)
	}
	slices.SortFunc(queues, func(a, b events.QueueInfo) int {
		return cmp.Or(cmp.Compare(a.Prefix, b.Prefix), cmp.Compare(b.Due, a.Due))
	})
	queues = slices.CompactFunc(queues, func(a, b events.QueueInfo) bool { return a.Prefix == b.Prefix })
	slices.SortStableFunc(queues, func(a, b events.QueueInfo) int { return cmp.Compare(b.OverdueFor(), a.OverdueFor()) })
	return queues
}

// Logs returns the logs that the nodes report, by name, each with its highest number.
func Logs(nodes []client.NodeStatus) (logs []events.LogInfo) {
	for _, n := range nodes {
		logs = append(logs, n.Info.Logs...)
	}
	slices.SortFunc(logs, func(a, b events.LogInfo) int {
		return cmp.Or(cmp.Compare(a.Prefix, b.Prefix), cmp.Compare(b.Last, a.Last))
	})
	return slices.CompactFunc(logs, func(a, b events.LogInfo) bool { return a.Prefix == b.Prefix })
}
