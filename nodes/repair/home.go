package repair

import (
	"context"
	"fmt"
	"slices"
	"time"

	"dht/events"
	"dht/nodes/placement"
)

// untilRead is how long whoever has begun to read may still ask this node for a record that
// its owners did not have then: longer than any request takes.
const untilRead = 5 * time.Second

// bringHome copies what is recorded here of other nodes' keys to their owners. Only when
// nobody can ask for it here any more is it dropped.
func (r *Repair) bringHome(ctx context.Context) error {
	if r.Node.MisplacedRecords() == 0 {
		return nil
	}
	if err := r.sweep(ctx, r.belongsElsewhere, false); err != nil {
		return err
	}
	if err := r.wait(ctx, untilRead); err != nil {
		return err
	}
	if err := r.sweep(ctx, r.belongsElsewhere, true); err != nil {
		return err
	}
	if err := r.survey(ctx); err != nil {
		return fmt.Errorf("check for misplaced keys: %w", err)
	}
	return nil
}

// share brings what this node owns together with others to them, where each owner answers for
// itself. After a change of the map one may be new, or hold what was replaced before: until it has
// the newest, this node is not clean, and so is asked as well.
func (r *Repair) share(ctx context.Context) error {
	if r.shares == r.by || r.Node.Clean() {
		return nil
	}
	self := r.by.Index(r.Node.Name)
	shared := func(owners []int) bool { return len(owners) > 1 && slices.Contains(owners, self) }
	if err := r.sweep(ctx, shared, false); err != nil {
		return err
	}
	r.shares = r.by
	return r.repaired(ctx)
}

func (r *Repair) belongsElsewhere(owners []int) bool {
	return !slices.Contains(owners, r.by.Index(r.Node.Name))
}

// sweep goes through some records, and brings them to their owners, or drops what these have.
// What one of them lacks stays: it has promised not to take it, and the owners have yet to agree.
func (r *Repair) sweep(ctx context.Context, which func(owners []int) bool, drop bool) error {
	m := r.by
	ahead := 0 // records that are sure to be copied: of several copies the owners may have some
	if !drop && m.Copies() == 1 {
		ahead = r.Node.MisplacedRecords()
	}
	r.Node.AddRepairBacklog(ahead)
	defer func() { r.Node.AddRepairBacklog(-ahead) }()
	for after, more := []byte(nil), true; more; {
		var records []events.Record
		var err error
		after, more, err = r.Node.Walk(after, nil, page, which, func(record *events.Record) bool {
			records = append(records, *record)
			return true
		})
		if err != nil {
			return err
		}
		homes := map[string][]events.Record{}
		for _, record := range records {
			for _, owner := range m.Names(m.Owners(record.Key, nil)) {
				homes[owner] = append(homes[owner], record)
			}
		}
		lacking := map[string]bool{} // by some owner
		for _, owner := range m.Names(nil) {
			missing, err := r.missing(ctx, owner, homes[owner], drop)
			reached := min(ahead, len(homes[owner]))
			ahead -= reached
			r.Node.AddRepairBacklog(-reached) // copy counts what is missing
			if err == nil && !drop {
				err = r.copy(ctx, r.Node.Name, owner, missing)
			}
			if err != nil {
				return err
			}
			for _, key := range missing {
				lacking[string(key)] = true
			}
		}
		if drop {
			err = r.drop(m, records, lacking)
		}
		if err != nil {
			return err
		}
		if err := r.wait(ctx, breath); err != nil {
			return err
		}
	}
	return nil
}

// drop forgets records but for those that some owner lacks.
func (r *Repair) drop(m *placement.Map, records []events.Record, lacking map[string]bool) error {
	for key := range lacking {
		r.Disagree([]byte(key))
	}
	isLacking := func(record events.Record) bool { return lacking[string(record.Key)] }
	return r.Node.Drop(m, slices.DeleteFunc(records, isLacking))
}

// missing are the keys of which an owner has neither these records nor newer ones. When they are
// about to be dropped it may have forgotten tombstones again, see hidesNothing.
func (r *Repair) missing(ctx context.Context, owner string, records []events.Record, drop bool) (
	keys [][]byte, err error) {
	for some := range slices.Chunk(records, events.MaxEntries) {
		heads := make([]events.Request, len(some))
		for i := range some {
			heads[i] = events.Request{Key: some[i].Key, Head: true}
		}
		answers, err := r.ask(ctx, owner, events.OpGet, heads...)
		if err != nil {
			return nil, err
		}
		for i := range answers {
			under := answers[i].Under()
			forgotten := drop && some[i].Deleted && under.IsZero()
			// Here it has ended, and somebody may have heard so.
			lives := under == some[i].Version && answers[i].Status == events.StatusFound && some[i].HasEnded(r.Node.ExpiryNow())
			if lives || under.Compare(some[i].Version) < 0 && !forgotten {
				keys = append(keys, some[i].Key)
			}
		}
	}
	return keys, nil
}
