package repair

import (
	"bytes"
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"dht/events"
	"dht/events/quorum"
	"dht/nodes"
)

const (
	page = 512 // records whose digests are compared at a time
	part = 64  // where those of a page differ
	// breath is left to others after each page.
	breath = 2 * time.Millisecond
)

// compare makes this node and another hold the same of what both own. Where it was
// interrupted before it goes on.
func (r *Repair) compare(ctx context.Context, with string) error {
	o := r.nodes[with]
	if o.begun.IsZero() {
		o.begun = r.Node.Clock.Now()
	}
	if err := r.compareRange(ctx, with, o.reached, nil, page); err != nil {
		return err
	}
	o.compared, o.begun, o.reached = o.begun, time.Time{}, nil
	return nil
}

// compareRange compares the keys behind after, up to upTo, so many at a time.
func (r *Repair) compareRange(ctx context.Context, with string, after, upTo []byte, size int) error {
	index, o := r.by.Index(with), r.nodes[with]
	for more := true; more; {
		var sum, last []byte
		var err error
		o.forgotten(r.Node.PurgedUpTo())
		if sum, last, more, err = r.Node.Digest(index, after, upTo, size, o.gone); err != nil {
			return err
		}
		end := upTo
		if more {
			end = last
		}
		a, err := r.ask(ctx, with, events.OpDigest,
			events.Request{To: r.Node.Name, After: after, UpTo: end, Value: sum, Version: o.gone})
		if err != nil {
			return err
		}
		o.forgotten(a[0].Version)
		r.hearClock(o, a[0].Before)
		switch {
		case a[0].Status == events.StatusUnchanged:
		case size == part:
			err = r.reconcile(ctx, with, after, end)
		default:
			err = r.compareRange(ctx, with, after, end, part)
		}
		if err != nil {
			return err
		}
		if after = last; size == page {
			o.reached = last
			err = r.wait(ctx, breath)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// reconcile lists what both nodes hold of a range, and copies what is newer. A tombstone that
// one of them may have forgotten is not brought back where it hides nothing.
func (r *Repair) reconcile(ctx context.Context, with string, after, upTo []byte) error {
	m, now, gone := r.by, r.Node.ExpiryNow(), r.nodes[with].gone
	mine := map[string]events.Record{}
	both := nodes.OwnedByBoth(m.Index(with), m.Index(r.Node.Name))
	_, _, err := r.Node.Walk(after, upTo, 1<<30, both, func(record *events.Record) bool {
		mine[string(record.Key)] = *record
		return true
	})
	if err != nil {
		return err
	}
	var missing [][]byte // there
	_, err = r.list(ctx, with, after, upTo, events.Version{}, func(theirs []events.Answer) error {
		var newer [][]byte
		for i := range theirs {
			a, here := &theirs[i], mine[string(theirs[i].Key)]
			there := a.Record()
			delete(mine, string(a.Key))
			switch order := there.Version.Compare(here.Version); {
			case order < 0:
				missing = append(missing, a.Key)
			case order > 0 && (here.Known() || !there.Gone(gone, now)):
				newer = append(newer, a.Key)
			}
		}
		return r.copy(ctx, with, r.Node.Name, newer)
	})
	if err != nil {
		return err
	}
	for _, key := range slices.Sorted(maps.Keys(mine)) {
		if here := mine[key]; !here.Gone(gone, now) {
			missing = append(missing, []byte(key))
		}
	}
	return r.copy(ctx, r.Node.Name, with, missing)
}

// take copies what another node holds for this one and is newer than floor. It returns
// the node's last answer.
func (r *Repair) take(ctx context.Context, from string, floor events.Version) (last events.Answer, err error) {
	return r.list(ctx, from, nil, nil, floor, func(theirs []events.Answer) error {
		return r.copy(ctx, from, r.Node.Name, r.older(theirs))
	})
}

// older are the keys of which this node holds an older record, or none.
func (r *Repair) older(theirs []events.Answer) (keys [][]byte) {
	all := make([][]byte, len(theirs))
	for i := range theirs {
		all[i] = theirs[i].Key
	}
	none := func(int, int) bool { return false }
	r.Node.Store.GetAll(all, none, func(i int, mine events.Record, err error) {
		if err != nil || theirs[i].Version.Compare(mine.Version) > 0 {
			keys = append(keys, all[i])
		}
	})
	return keys
}

// list calls each with the heads of what a node holds in a range, of keys that this one
// owns, and newer than floor.
func (r *Repair) list(ctx context.Context, node string, after, upTo []byte, floor events.Version,
	each func([]events.Answer) error) (last events.Answer, err error) {
	for {
		answers, err := r.ask(ctx, node, events.OpRecords,
			events.Request{To: r.Node.Name, After: after, UpTo: upTo, Version: floor})
		if err != nil {
			return last, err
		}
		last = answers[len(answers)-1]
		if last.Code != "" {
			return last, fmt.Errorf("list the records of %s: %w", node, quorum.Refusal(last))
		}
		if err := each(answers[:len(answers)-1]); err != nil {
			return last, err
		}
		if !last.More || bytes.Equal(after, last.Key) {
			return last, nil
		}
		after = last.Key
	}
}
