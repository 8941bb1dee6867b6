package repair

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"dht/events"
)

// Refill takes everything that the others hold for this node, where its folder is new. One
// that is only missing for a while may have what all the others lack: it wants them all.
//
// As soon as any of them has ever promised anything, this node may have lost a disk. Then
// what was asked of its earlier life has to be over first.
func (r *Repair) Refill(ctx context.Context) error {
	r.hurry = true
	defer func() { r.hurry = false }()
	waited, others := false, anew{}
	for r.Node.Refilling() {
		promised, err := events.Version{}, r.follow(ctx)
		if err == nil && r.by.Index(r.Node.Name) >= 0 { // else nobody holds anything for it
			promised, err = r.takeAll(ctx, others)
		}
		switch {
		case err != nil:
			r.Failed(err)
			err = r.wait(ctx, retry)
		case !promised.IsZero() && !waited:
			waited = true
			err = r.wait(ctx, untilOver)
		default:
			if err := r.bringBack(ctx, others); err != nil {
				r.Failed(fmt.Errorf("recover records from the older data directory: %w", err))
			}
			err = r.Node.FinishRefill(promised)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

const (
	retry = 100 * time.Millisecond
	// untilOver is longer than any message to a node is under way, and any write waits for
	// its answer.
	untilOver = 5 * time.Second
)

// takeAll takes what the others hold. It returns up to where this node may have promised something in an
// earlier life: how far the others' clocks are, for they have asked for it; zero where there was none: nobody
// takes part in anything alone, and so some other would have promised something.
func (r *Repair) takeAll(ctx context.Context, others anew) (promised events.Version, err error) {
	lost, since, run := false, map[string]events.Version{}, r.Node.Info().ID
	for _, name := range r.others() {
		since[name] = events.Version{}
	}
	r.expect(ctx, since)
	defer r.expectNothing()
	for _, name := range r.others() {
		last, failed := r.take(ctx, name, events.Version{})
		if err = cmp.Or(err, failed); failed == nil {
			others.note(name, &last, run)
		}
		lost = lost || last.Status != events.StatusAbsent
		if last.Before.IsZero() { // it is of an earlier version, and takes nothing that is further ahead
			last.Before = events.LastAt(r.Node.Clock.Now().Add(events.MaxAhead))
		}
		promised = later(promised, last.Before)
	}
	if !lost {
		return events.Version{}, err
	}
	return promised, err
}

func later(v, w events.Version) events.Version {
	if v.Compare(w) > 0 {
		return v
	}
	return w
}
