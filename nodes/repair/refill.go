package repair

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"dht/events"
)

// Refill copies the node's records from the others, if its data directory is new. It needs all [Repair.partners],
// because one that is down may hold what the rest lacks.
//
// If any node has ever promised a ballot, this one may have lost a disk, and with it votes that are still being
// counted. It then makes the others reject those ballots, and copies what they have stored meanwhile.
func (r *Repair) Refill(ctx context.Context) error {
	r.hurry = true
	defer func() { r.hurry = false }()

	floorRaised := false
	others := anew{}
	for pause := minRefillPause; r.Node.Refilling(); {
		promised := events.Version{}
		err := r.follow(ctx)
		switch {
		case err != nil:
		case r.by.Index(r.Node.Name) < 0: // no node holds anything for it
			err = r.Node.Members().View().CheckEmptyLeaver()
		default:
			promised, err = r.takeAll(ctx, others)
		}

		// Once the others reject those ballots, copy again what they have stored until then.
		if err == nil && !promised.IsZero() && !floorRaised {
			err = r.raiseFloors(ctx, promised)
			floorRaised = err == nil
			if floorRaised {
				continue
			}
		}

		if err != nil {
			r.note(err)
			if err := r.wait(ctx, pause); err != nil {
				return err
			}
			pause = min(pause+pause/4, maxRefillPause)
			continue
		}

		if err := r.salvage(ctx, others); err != nil {
			r.note(fmt.Errorf("recover records from the older data directory: %w", err))
		}
		if err := r.Node.FinishRefill(promised); err != nil {
			return err
		}
	}
	return nil
}

const (
	minRefillPause = 100 * time.Millisecond
	maxRefillPause = time.Second
	// legacyFloorWait is the time to wait for a node of release 0.2.0, which has no ballot floor. It outlasts that
	// release's requests.
	legacyFloorWait = 5 * time.Second
)

// raiseFloors makes the other nodes reject ballots up to v. A round in which this node has voted before it lost its
// disk then gains no more votes.
func (r *Repair) raiseFloors(ctx context.Context, v events.Version) error {
	open := r.partners()
	begun := r.Node.Clock.Now()
	for {
		var unconfirmed []string
		for _, name := range open {
			// The range is almost empty: only the last answer matters.
			raise := events.Request{To: r.Node.Name, UpTo: []byte{0}, Since: v}
			answers, err := r.ask(ctx, name, events.OpRecords, raise)
			if err != nil {
				return err
			}
			// In this answer, Next confirms that the node has raised its ballot floor to Since.
			if !answers[len(answers)-1].Next {
				unconfirmed = append(unconfirmed, name)
			}
		}

		open = unconfirmed
		if len(open) == 0 {
			return nil
		}
		// A node of release 0.2.0 never confirms, but its requests have ended by now.
		if r.Node.Clock.Now().Sub(begun) > legacyFloorWait {
			open = slices.DeleteFunc(open, r.Node.Members().IsLegacy)
			if len(open) > 0 {
				return fmt.Errorf("%s has not confirmed the fence for this node's refill: check its disk", open[0])
			}
			return nil
		}
		if err := r.wait(ctx, minRefillPause); err != nil {
			return err
		}
	}
}

// takeAll copies this node's records from the others. It returns an upper bound on the ballots that it may have
// promised before losing its disk: the others' clocks, since they issued those ballots. The bound is zero if no other
// node has promised anything, because no node votes alone.
func (r *Repair) takeAll(ctx context.Context, others anew) (promised events.Version, err error) {
	lost := false
	since := map[string]events.Version{}
	run := r.Node.Info().ID

	partners := r.partners()
	for _, name := range partners {
		since[name] = events.Version{}
	}
	r.expect(ctx, since)
	defer r.expectNothing()

	for _, name := range partners {
		last, failed := r.take(ctx, name, events.Version{})
		err = cmp.Or(err, failed)
		if failed == nil {
			others.note(name, &last, run)
		}

		// The status is absent if that node has never promised a ballot, and Before is its clock.
		lost = lost || last.Status != events.StatusAbsent
		if last.Before.IsZero() { // an older release, which accepts no version further ahead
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
