package monitor

import (
	"cmp"
	"slices"

	"dht/events"
	"dht/events/util/prose"
)

// outcomeOf returns the result of a request as a whole, and the cause if that is a failure. need is the number of
// owners whose answers make a success. isNeeded reports whether the request depends on a node.
//
// The result is empty if the answers show neither: another owner's answer may be late, or the client may have asked for
// only one.
func outcomeOf(op events.Op, answers []Answer, need int, isNeeded func(node string) bool) (events.Status, string) {
	var results []events.Status
	var refusal *Answer
	var silent []string
	for i, a := range answers {
		switch {
		case a.Status == events.StatusNotStored, a.Status == events.StatusLeft:
		case a.Status == events.StatusSilent && isNeeded(a.Node):
			silent = append(silent, a.Node)
		case a.Status == events.StatusSilent:
		case isRefusal(a.Status):
			refusal = cmp.Or(refusal, &answers[i])
		case op == events.OpGet && a.Status == events.StatusDeleted:
			results = append(results, events.StatusAbsent)
		default:
			results = append(results, a.Status)
		}
	}

	switch {
	case len(results) >= need:
		return decide(results, need), ""
	case refusal != nil:
		return refusal.Status, cmp.Or(refusal.Detail, refusal.Node+" has refused it")
	case len(silent) > 0:
		return events.StatusSilent, prose.List(silent) + " did not answer"
	}
	return "", ""
}

// decide returns the result that the owners' results amount to. If the owners of a quorum differ, the newest version
// wins, which their statuses do not show.
func decide(results []events.Status, need int) events.Status {
	if len(slices.Compact(slices.Clone(results))) == 1 {
		return results[0]
	}
	if need > 1 {
		return ""
	}

	// One owner is enough, and the others lack the key.
	return results[slices.IndexFunc(results, func(s events.Status) bool { return s != events.StatusAbsent })]
}

// isRefusal reports whether a node with this status has failed to execute a request.
func isRefusal(s events.Status) bool {
	switch s {
	case events.StatusError, events.StatusCorrupt, events.StatusStaleMap, events.StatusBusy, events.StatusReadOnly:
		return true
	}
	return false
}
