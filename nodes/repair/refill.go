package repair

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"dht/events"
)

// Refill copies the node's records from the others, if its data directory is new. It needs all partners, which are the
// nodes that may have records or votes for its keys. A partner that is down may hold records that the others lack.
//
// If any node has ever promised a ballot, this node may have lost a disk. It may then have forgotten votes that a
// proposer is still counting. In that case Refill copies the records, makes the others reject all ballots for which
// this node may have voted, and copies again what they have stored meanwhile. The version up to which a node rejects
// ballots is its ballot floor.
func (r *Repair) Refill(ctx context.Context) error {
	// The records have too few copies, so do not rest for the sake of clients.
	r.hurry = true
	defer func() { r.hurry = false }()

	floorRaised := false
	// The nodes that have also started with an empty data directory, for salvage.
	refilled := refilledNodes{}
	for pause := minRefillPause; r.Node.Refilling(); {
		promised := events.Version{}
		err := r.adoptMap(ctx)
		switch {
		case err != nil:
		// A node outside the map has nothing to copy. If it has lost its data while leaving, it may have to wait until
		// the members have restored the copies.
		case r.clusterMap.Index(r.Node.Name) < 0: // no node holds anything for it
			err = r.Node.Members().View().CheckEmptyLeaver()
		default:
			promised, err = r.refillFromAll(ctx, refilled)
		}

		// After the first complete copy, make the others reject the ballots up to promised. The next pass copies what
		// they have stored until then.
		if err == nil && !promised.IsZero() && !floorRaised {
			err = r.raiseFloors(ctx, promised)
			floorRaised = err == nil
			if floorRaised {
				continue
			}
		}

		if err != nil {
			r.report(err)
			if err := r.wait(ctx, pause); err != nil {
				return err
			}
			pause = min(pause+pause/4, maxRefillPause)
			continue
		}

		// If an older data directory was set aside, take from it the records that no other node can have.
		if err := r.salvage(ctx, refilled); err != nil {
			r.report(fmt.Errorf("recover records from the older data directory: %w", err))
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
	waiting := r.partners()
	begun := r.Node.Clock.Now()
	for {
		var unconfirmed []string
		for _, name := range waiting {
			// The request is a listing of records whose Since raises the node's ballot floor. Its range of keys is
			// almost empty, because only the final answer is needed.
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

		waiting = unconfirmed
		if len(waiting) == 0 {
			return nil
		}
		// A node of release 0.2.0 never confirms. After legacyFloorWait its requests have ended, which serves as well.
		if r.Node.Clock.Now().Sub(begun) > legacyFloorWait {
			waiting = slices.DeleteFunc(waiting, r.Node.Members().IsLegacy)
			if len(waiting) > 0 {
				return fmt.Errorf("%s has not confirmed the fence for this node's refill: check its disk", waiting[0])
			}
			return nil
		}
		if err := r.wait(ctx, minRefillPause); err != nil {
			return err
		}
	}
}

// refillFromAll copies this node's records from the others. It returns an upper bound on the ballots that this node may
// have promised before losing its disk. The other nodes have issued those ballots, so the bound is the latest of their
// clocks. The bound is zero if no other node has promised anything, because no node votes alone.
func (r *Repair) refillFromAll(ctx context.Context, refilled refilledNodes) (promised events.Version, err error) {
	anyPromised := false
	since := map[string]events.Version{}
	run := r.Node.Info().ID

	// Estimate the number of missing records for dht status. A zero version counts all of a partner's records.
	partners := r.partners()
	for _, name := range partners {
		since[name] = events.Version{}
	}
	r.estimateBacklog(ctx, since)
	defer r.clearExpected()

	for _, name := range partners {
		last, failed := r.refillFrom(ctx, name)
		err = cmp.Or(err, failed)
		if failed == nil {
			refilled.note(name, &last, run)
		}

		// last is the final answer of the partner's listing. Its status is absent if the partner has never promised a
		// ballot, and its Before is the partner's clock.
		anyPromised = anyPromised || last.Status != events.StatusAbsent
		if last.Before.IsZero() { // an older release, which accepts no version further ahead
			last.Before = events.LastAt(r.Node.Clock.Now().Add(events.MaxAhead))
		}
		promised = later(promised, last.Before)
	}

	if !anyPromised {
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
