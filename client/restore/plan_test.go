package restore

import (
	"bytes"
	"crypto/sha256"
	"errors"
	"io"
	"reflect"
	"slices"
	"testing"
	"time"

	"dht/client"
	"dht/events"
)

// These tests plan for the one key k, without a cluster. The expiry clock is at 1,000 ms.
const restoredAt, expiredAt, expiresLater = 200, 500, 2000

var k = []byte("k")

func stateOf(value string, expires int64) state {
	return state{version: events.Version{1}, expires: expires, sum: sha256.Sum256([]byte(value))}
}

// situation is what a plan has read.
type situation struct {
	options     Options
	guard       guard
	past        *client.Item // nil if history has no item
	pastErr     error
	current     state
	unavailable bool
}

func pastValue(expires int64) *client.Item {
	return &client.Item{Key: k, Value: []byte("old"), Expires: expires}
}

func (s situation) plan(t *testing.T) *Plan {
	t.Helper()
	p := &Plan{options: s.options, guard: s.guard, to: time.UnixMilli(restoredAt), expiryNow: time.UnixMilli(1000)}
	p.present = &present{values: map[string]state{}, isUnavailable: func([]byte) bool { return s.unavailable }}
	if !s.current.version.IsZero() {
		p.present.values["k"] = s.current
	}

	p, err := p.complete(func(yield func(client.Item, error) bool) {
		if s.past != nil {
			yield(*s.past, nil)
		} else if s.pastErr != nil {
			yield(client.Item{}, s.pastErr)
		}
	})
	if err != nil {
		t.Fatal(err)
	}
	return p
}

func actionsOf(p *Plan) (actions []Action) {
	for _, s := range p.Steps() {
		actions = append(actions, s.Action)
	}
	return actions
}

func TestPlan_WritesWhatDiffers(t *testing.T) {
	all := Options{Delete: true, Expiring: true}
	for name, tt := range map[string]struct {
		situation
		want Action
	}{
		"another value": {situation{options: all, past: pastValue(0), current: stateOf("new", 0)}, Change},
		"another TTL":   {situation{options: all, past: pastValue(0), current: stateOf("old", expiresLater)}, Change},
		"a deleted key": {situation{options: all, past: pastValue(0)}, Recreate},
		"a new key":     {situation{options: all, current: stateOf("new", 0)}, Delete},
	} {
		p := tt.plan(t)
		if got := actionsOf(p); !slices.Equal(got, []Action{tt.want}) {
			t.Errorf("%s: got %q, want %s", name, got, tt.want)
		}
		if tt.past != nil && p.buffer.String() != "old" {
			t.Errorf("%s: the plan has saved %q, want the past value", name, &p.buffer)
		}
	}
}

func TestPlan_LeavesAlone(t *testing.T) {
	all := Options{Delete: true, Expiring: true}
	current, lock := stateOf("new", 0), stateOf("new", expiresLater)
	uncertain := &client.UncertainError{Keys: [][]byte{k}}

	for name, s := range map[string]situation{
		"an unchanged key":          {options: all, past: pastValue(0), current: stateOf("old", 0)},
		"a value that has expired":  {options: all, past: pastValue(expiredAt)},
		"a lock that is held":       {past: pastValue(0), current: lock},
		"a new key, without Delete": {current: current},
		"a new lock":                {options: Options{Delete: true}, current: lock},
		"an unreadable key":         {options: all, past: pastValue(0), unavailable: true},
		"an unreadable new key":     {options: all, current: current, unavailable: true},
		"an uncertain key":          {options: all, pastErr: uncertain, current: current},
		"a key in a gap":            {options: all, pastErr: &client.GapError{}, current: current},
	} {
		if got := actionsOf(s.plan(t)); got != nil {
			t.Errorf("%s: got %q, want no step", name, got)
		}
	}
}

func TestPlan_UndoRevertsOnlyItsOwnWrites(t *testing.T) {
	current := stateOf("new", 0)
	overwritten := ownWrite{version: current.version, overwritten: true}
	wroteLast := func(w ownWrite) guard { return guard{writes: new(client.Writes), own: map[string]ownWrite{"k": w}} }
	restoredTo := func(s state) guard { return guard{restored: map[string]state{"k": s}} }
	restoredToGap := guard{restored: map[string]state{}, unknown: unknown{gap: &client.GapError{}}}

	for name, tt := range map[string]struct {
		author  events.Author
		guard   guard
		reverts bool
	}{
		"the author's write":            {"load:1", wroteLast(ownWrite{version: current.version}), true},
		"another author's key":          {"load:1", guard{}, false},
		"an overwritten write":          {"load:1", wroteLast(overwritten), false},
		"a write with another version":  {"load:1", wroteLast(ownWrite{version: events.Version{9}}), false},
		"another action":                {"", guard{only: []Action{Recreate}}, false},
		"a key as it was restored":      {"", restoredTo(current), true},
		"a key changed after a restore": {"", restoredTo(stateOf("old", 0)), false},
		"a TTL changed after a restore": {"", restoredTo(stateOf("new", expiresLater)), false},
		"an unknown restored state":     {"", restoredToGap, false},
	} {
		for _, past := range []*client.Item{nil, pastValue(0)} {
			o := Options{Delete: true, Author: tt.author}
			s := situation{options: o, guard: tt.guard, past: past, current: current}
			if got := actionsOf(s.plan(t)); (got != nil) != tt.reverts {
				t.Errorf("%s: got the steps %q", name, got)
			}
		}
	}

	// An absent key looks like one that the restore has deleted.
	if got := actionsOf(situation{guard: restoredToGap, past: pastValue(0)}.plan(t)); got != nil {
		t.Errorf("an absent key whose restored state is unknown: got the steps %q", got)
	}
}

func TestPlan_UndoRevertsItsOwnExpiredWrites(t *testing.T) {
	version := events.Version{1}
	wroteLast := func(w ownWrite) guard { return guard{writes: new(client.Writes), own: map[string]ownWrite{"k": w}} }
	restoredTo := func(s state) guard { return guard{restored: map[string]state{"k": s}} }

	for name, tt := range map[string]struct {
		author  events.Author
		guard   guard
		current state
		reverts bool
	}{
		"the author's value has expired": {
			author:  "load:1",
			guard:   wroteLast(ownWrite{version: version, expires: expiredAt}),
			reverts: true,
		},
		"it is gone before its expiry": {
			author: "load:1",
			guard:  wroteLast(ownWrite{version: version, expires: expiresLater}),
		},
		"it is gone without a TTL": {author: "load:1", guard: wroteLast(ownWrite{version: version})},
		"it was overwritten": {
			author: "load:1",
			guard:  wroteLast(ownWrite{version: version, expires: expiredAt, overwritten: true}),
		},
		"the key has another value": {
			author:  "load:1",
			guard:   wroteLast(ownWrite{version: events.Version{9}, expires: expiredAt}),
			current: stateOf("theirs", 0),
		},
		"the restored value has expired": {guard: restoredTo(stateOf("new", expiredAt)), reverts: true},
		"it expired before the restore":  {guard: restoredTo(stateOf("new", restoredAt))},
	} {
		tt.guard.only = []Action{Change}
		s := situation{options: Options{Author: tt.author}, guard: tt.guard, past: pastValue(0), current: tt.current}
		if got := actionsOf(s.plan(t)); (got != nil) != tt.reverts {
			t.Errorf("%s: got the steps %q", name, got)
		}
	}
}

// A script must learn that some keys were not restored.
func TestPlan_ErrReportsWhatItLacks(t *testing.T) {
	gap := &client.GapError{}
	if p := (situation{pastErr: gap}).plan(t); !errors.Is(p.Err(), gap) {
		t.Errorf("after a gap in the history: got %v", p.Err())
	}

	if p := (situation{pastErr: &client.UncertainError{Keys: [][]byte{k}}}).plan(t); p.Err() == nil {
		t.Error("with an uncertain key: got no error")
	}

	p := situation{}.plan(t)
	p.present.err = events.ErrOwnerOffline
	if !errors.Is(p.Err(), events.ErrOwnerOffline) {
		t.Errorf("with an owner down: got %v", p.Err())
	}
}

func TestPlan_SavesLongValuesInOrder(t *testing.T) {
	var p Plan
	defer p.Close()
	var want []byte
	for i := range 9 {
		value := bytes.Repeat([]byte{byte(i)}, 1<<20)
		want = append(want, value...)
		if err := p.save(value); err != nil {
			t.Fatal(err)
		}
	}

	if got, err := io.ReadAll(p.savedValues()); err != nil || !bytes.Equal(got, want) {
		t.Errorf("read %d of %d bytes, or other ones: %v", len(got), len(want), err)
	}
}

func TestRevisionItems_DropsOnlyATTLThatHasPassed(t *testing.T) {
	for _, tt := range []struct {
		expires, want int64
		expiring      bool
	}{{expiredAt, 0, true}, {expiredAt, expiredAt, false}, {expiresLater, expiresLater, true}} {
		revision := client.Revision{Item: *pastValue(tt.expires)}
		for item := range revisionItems(revision, time.UnixMilli(1000), Options{Expiring: tt.expiring}) {
			if item.Expires != tt.want {
				t.Errorf("%+v: the restored value expires at %d", tt, item.Expires)
			}
		}
	}
}

// Options that were derived wrongly would discard the writes of others.
func TestOptions_OfAnUndo(t *testing.T) {
	to, end, version := time.Unix(1, 0), time.Unix(2, 0), events.Version{1}
	prefix := []byte("shop/")
	forced := &Plan{to: to, prepared: end, options: Options{Overwrite: true, Author: "load:1"}}
	recreating := &Plan{
		version: version,
		options: Options{Delete: true, Only: []Action{Change}},
		steps:   []Step{{Action: Recreate}},
	}
	deletes := client.Burst{Action: client.BurstDeleted, Prefix: prefix, End: end, Author: "@bob"}
	locks := client.Burst{Action: client.BurstCreated, Expiring: true}
	command := client.Operation{Author: "delete:1", Prefix: prefix, Bursts: []client.Burst{deletes, deletes}}

	for name, tt := range map[string]struct{ got, want Options }{
		"of a forced restore": {forced.UndoOptions(Result{End: end}),
			Options{UnchangedSince: end, RestoredTo: to, Only: []Action{Change, Delete, Recreate}}},
		"of a revision": {recreating.UndoOptions(Result{End: end}),
			Options{UnchangedSince: end, RestoredVersion: version, Only: []Action{Delete}}},
		"the rest of a forced restore": {forced.ResumeOptions(), Options{UnchangedSince: end, Author: "load:1"}},
		"of a burst": {BurstOptions(deletes),
			Options{Prefix: prefix, UnchangedSince: end, Author: "@bob", Only: []Action{Recreate}}},
		"of a command that only deleted": {
			OperationOptions(command),
			Options{Prefix: prefix, Author: "delete:1", Only: []Action{Recreate}}},
		"of a login": {OperationOptions(client.Operation{Author: "@bob", Bursts: []client.Burst{locks, deletes}}),
			Options{Author: "@bob", Expiring: true, Only: []Action{Delete, Recreate}}},
	} {
		if !reflect.DeepEqual(tt.got, tt.want) {
			t.Errorf("%s:\ngot  %+v\nwant %+v", name, tt.got, tt.want)
		}
	}
}
