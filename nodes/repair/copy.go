package repair

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"dht/events"
	"dht/events/quorum"
)

const (
	together = 32       // records that are copied with one message
	rate     = 32 << 20 // bytes a second that are copied
	restEach = 1 << 20  // bytes after which that is kept to

	restShare    = 8 // times as long as it has worked the repair rests: several nodes may share a machine
	shortestRest = time.Millisecond
	longestRest  = 50 * time.Millisecond // on a slow machine keys still come home soon
)

// copy brings records from one node to another. What an owner has promised somebody not
// to take its coordinator brings there, see agree.
func (r *Repair) copy(ctx context.Context, from, to string, keys [][]byte) error {
	r.found(len(keys))
	r.copied = copied{}
	left := len(keys)
	defer func() {
		r.Node.AddRepairBacklog(-left) // what could not be copied is found again
		if r.copied.records > 0 {
			r.Node.Notify(events.Event{Type: events.EventRepair, Bytes: r.copied.bytes,
				Detail: fmt.Sprintf("%d records copied from %s to %s", r.copied.records, from, to)})
		}
	}()
	for some := range slices.Chunk(keys, together) {
		before := r.copied.bytes
		if err := r.copySome(ctx, from, to, some); err != nil {
			return err
		}
		left -= len(some)
		r.Node.RecordRepaired(len(some), r.copied.bytes-before)
	}
	return nil
}

// copySome copies as many records as one message asks for.
func (r *Repair) copySome(ctx context.Context, from, to string, some [][]byte) error {
	gets := make([]events.Request, len(some))
	for i, key := range some {
		gets[i].Key = key
	}
	answers, err := r.ask(ctx, from, events.OpGet, gets...)
	if err != nil {
		return err
	}
	var records []events.Request
	for i := range answers {
		a := &answers[i]
		if err := failure(a); err != nil {
			return err
		}
		if a.Code == events.ErrTooLarge && len(some) > 1 { // there was no room beside the others
			if err := r.copySome(ctx, from, to, some[i:i+1]); err != nil {
				return err
			}
		}
		if a.Status == events.StatusFound || a.Status == events.StatusDeleted {
			records = append(records, recordOf(some[i], a))
			r.moved += len(a.Value) + len(some[i])
		}
	}
	return r.store(ctx, to, records)
}

// store asks an owner to accept records, and keeps to the rate.
func (r *Repair) store(ctx context.Context, to string, records []events.Request) error {
	if len(records) == 0 {
		return nil
	}
	op := events.OpAccept
	if r.by.Copies() < 2 { // there is nobody to accept from
		op = events.OpUpdate
	}
	for i := range records {
		if op == events.OpAccept {
			records[i].Cause = events.CauseCopy
			continue
		}
		records[i].Update = events.UpdateInstall
		if records[i].Deleted {
			records[i].Deleted, records[i].Expires = false, 1 // an expired record is a tombstone of its version
		}
	}
	answers, err := r.ask(ctx, to, op, records...)
	if err != nil {
		return err
	}
	for i := range answers {
		if err := failure(&answers[i]); err != nil {
			return err
		}
		switch answers[i].Status {
		case events.StatusStored:
			r.copied.records++
			r.copied.bytes += int64(len(records[i].Key) + len(records[i].Value))
		case events.StatusSuperseded:
			done, err := r.heal(ctx, to, records[i].Key)
			if err == nil && !done && records[i].Deleted {
				done, err = r.hidesNothing(ctx, to, records[i].Key)
			}
			if err != nil {
				return err
			}
			if !done {
				r.Disagree(records[i].Key)
			}
		}
	}
	if r.moved < restEach {
		return nil
	}
	rest := time.Duration(r.moved) * time.Second / rate
	r.moved = 0
	return r.wait(ctx, rest)
}

// heal replaces a record of this node that damage on its disk hides by the newest that any
// other owner has, and reports whether that was it. It wants them all: what was stored here
// may be known to only one more.
func (r *Repair) heal(ctx context.Context, at string, key []byte) (hidden bool, err error) {
	if _, err := r.Node.Store.Get(key); at != r.Node.Name || !errors.Is(err, events.ErrCorrupt) {
		return false, nil
	}
	m, newest := r.by, events.Answer{}
	for _, owner := range m.Names(m.Owners(key, nil)) {
		if owner == r.Node.Name {
			continue
		}
		answers, err := r.ask(ctx, owner, events.OpGet, events.Request{Key: key})
		if err != nil {
			return true, err
		}
		if a := answers[0]; a.Code != "" {
			return true, fmt.Errorf("repair %q: %w", key, quorum.Refusal(a))
		} else if a.Under().Compare(newest.Under()) > 0 {
			newest = a
		}
	}
	if newest.Version.IsZero() {
		return true, nil
	}
	healed := recordOf(key, &newest)
	healed.AlsoAsked = true
	_, err = r.ask(ctx, r.Node.Name, events.OpAccept, healed)
	return true, err
}

// hidesNothing reports whether an owner that takes no tombstone holds nothing of the key: it has
// forgotten it, and takes nothing as old as that any more.
func (r *Repair) hidesNothing(ctx context.Context, at string, key []byte) (bool, error) {
	answers, err := r.ask(ctx, at, events.OpGet, events.Request{Key: key, Head: true})
	if err != nil {
		return false, err
	}
	return answers[0].Status == events.StatusAbsent && answers[0].Version.IsZero(), nil
}

// recordOf asks an owner to accept what another one has answered.
func recordOf(key []byte, a *events.Answer) events.Request {
	r := a.Record()
	return events.Request{Key: key, Value: r.Value, Version: r.Version, Written: r.Written, Expires: r.Expires,
		Deleted: r.Deleted}
}

// ask asks a node that goes by the same map, and makes a refusal of the whole an error.
func (r *Repair) ask(ctx context.Context, node string, op events.Op, reqs ...events.Request) ([]events.Answer, error) {
	for i := range reqs {
		reqs[i].Map, reqs[i].Repair = r.by.ID(), node == r.Node.Name
		reqs[i].Raw = op == events.OpGet || op == events.OpUpdate // intents are copied as they are
	}
	answers, err := r.Ask(ctx, node, op, reqs)
	if err == nil {
		err = refusal(answers)
	}
	if err == nil {
		err = r.rest(ctx)
	}
	if err != nil {
		return nil, fmt.Errorf("ask %s for %s: %w", node, op, err)
	}
	return answers, nil
}

// rest leaves room for clients after some work, which takes the longer the more they ask.
func (r *Repair) rest(ctx context.Context) error {
	worked := r.Node.Clock.Now().Sub(r.rested)
	if r.hurry || worked < shortestRest {
		return nil
	}
	return r.wait(ctx, min(restShare*worked, longestRest))
}

func (r *Repair) wait(ctx context.Context, d time.Duration) error {
	err := r.Wait(ctx, d)
	r.rested = r.Node.Clock.Now()
	return err
}

// refusal is why a node has done nothing of what it was asked.
func refusal(answers []events.Answer) error {
	for i := range answers {
		if failure(&answers[i]) == nil {
			return nil
		}
	}
	return failure(&answers[0])
}

// failure is why a node has not done one thing, but for what another time would not change:
// that is left out.
func failure(a *events.Answer) error {
	if a.Code == "" || a.Code == events.ErrCorrupt || a.Code == events.ErrTooLarge {
		return nil
	}
	return quorum.Refusal(*a)
}
