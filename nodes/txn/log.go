package txn

import (
	"errors"
	"fmt"
	"slices"
	"strconv"

	"dht/events"
	"dht/events/eventlog"
	"dht/nodes/placement"
)

// This file has the entries of a commit that append to a log; see package eventlog. Such commits share the log's
// counter, so like any others with a busy key they run on its coordinator, in groups.

func isLogEntry(r events.Request) bool { return r.Update == events.UpdateLog }

// appendToLog writes r as the next entry of its log, and returns the entry's number. It never replaces an entry.
func appendToLog(view *View, r *events.Request) (int64, error) {
	counter, err := view.do(events.OpGet, events.Request{Key: r.Key})
	if err != nil {
		return 0, err
	}
	last, err := eventlog.Last(r.Key, &counter)
	if err != nil {
		return 0, err
	}
	if last, err = skipUsed(view, r.Key, last); err != nil {
		return 0, err
	}

	n := last + 1
	if n > eventlog.MaxNumber {
		return 0, fmt.Errorf("%w: the log %q has used its last number", events.ErrTooLarge, r.Key)
	}
	stored := eventlog.Encode(view.Now().UnixMilli(), r.Value)
	entry := events.Request{Key: eventlog.Key(r.Key, n), Value: stored, TTL: r.TTL}
	if _, err := view.do(events.OpPut, entry); err != nil {
		return 0, err
	}
	_, err = view.do(events.OpPut, events.Request{Key: r.Key, Value: strconv.AppendInt(nil, n, 10)})
	return n, err
}

// skipUsed returns the number of the entry that ends the run of those after last, or else last. The key of the next
// number is then declared, and absent. A counter is too low if it comes from an older dump, or was deleted.
func skipUsed(view *View, log []byte, last int64) (_ int64, err error) {
	isUsed := func(n int64) bool {
		key := eventlog.Key(log, n)
		if err == nil {
			err = view.Include(key)
		}
		return err == nil && view.Exists(key)
	}

	// Double the step while its entry exists, and then halve it. last+step stays unused from there on.
	step := int64(1)
	for ; isUsed(last + step); step *= 2 {
		last += step
	}
	for step /= 2; step > 0; step /= 2 {
		if isUsed(last + step) {
			last += step
		}
	}
	return last, err
}

// Explain adds advice to the error of [Manager.Run] for c.
func (m *Manager) Explain(c *Commit, err error) error {
	i := slices.IndexFunc(c.entries, isLogEntry)
	if i < 0 {
		return err
	}
	return m.ExplainLog(err, c.entries[i].Key)
}

// ExplainLog adds advice to the error of a request for a log, if that is spread over several nodes at one copy.
func (m *Manager) ExplainLog(err error, log []byte) error {
	cluster := m.node.Map()
	if cluster.Copies() != 1 || !errors.Is(err, events.ErrOwnerOffline) {
		return err
	}
	if needed := cluster.Needs(log, []*placement.Map{}).Blocking(cluster.Names(nil)); len(needed) == 1 {
		return err
	}

	return fmt.Errorf("%w; at one copy, a log needs every node that may own one of its keys: once all are up, "+
		"use dht apply to give one node the rule prefix %q, or a prefix that all your logs share", err, log)
}
