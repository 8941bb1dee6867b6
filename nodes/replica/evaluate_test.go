package replica_test

import (
	"errors"
	"slices"
	"testing"
	"time"

	"dht/events"
	"dht/nodes/replica"
)

// Each condition holds for the listed states of a key, and for no other.
func TestEvaluate_Conditions(t *testing.T) {
	b := newStoppedFixture(t)
	before, v, after := b.versionAt(-time.Second), b.versionAt(0), b.versionAt(time.Second)
	states := map[string]events.Record{
		"absent":   {},
		"deleted":  {Version: v, Deleted: true},
		"expired":  {Version: v, Expires: b.at(-time.Second)},
		"lasting":  {Version: v},
		"expiring": {Version: v, Expires: b.at(time.Minute)},
	}
	past, sooner, later := b.at(-time.Hour), b.at(time.Second), b.at(time.Hour)
	for _, tt := range []struct {
		r     events.Request
		holds []string
	}{
		{events.Request{If: events.IfAbsent}, []string{"absent", "deleted", "expired"}},
		{events.Request{If: events.IfAbsent, Since: v}, []string{"absent", "deleted", "expired"}},
		{events.Request{If: events.IfAbsent, Since: before}, []string{"absent"}},
		{events.Request{If: events.IfVersion, Before: v}, []string{"lasting", "expiring"}},
		{events.Request{If: events.IfVersion, Before: before}, nil},
		{events.Request{If: events.IfExpiring}, []string{"expiring"}},
		{events.Request{If: events.IfLasting}, []string{"lasting"}},
		{events.Request{If: events.IfLater}, []string{"expiring"}},
		{events.Request{If: events.IfLater, Expires: later}, []string{"expiring"}},
		{events.Request{If: events.IfLater, Expires: sooner}, nil},
		{events.Request{If: events.IfSooner}, nil},
		{events.Request{If: events.IfSooner, Expires: later}, []string{"lasting"}},
		{events.Request{If: events.IfSooner, Expires: sooner}, []string{"lasting", "expiring"}},
		{events.Request{If: events.IfExpiringSooner}, nil},
		{events.Request{If: events.IfExpiringSooner, Expires: later}, nil},
		{events.Request{If: events.IfExpiringSooner, Expires: sooner}, []string{"expiring"}},
		{events.Request{If: events.IfExpiringSooner, Expires: past}, []string{"expiring"}},
	} {
		tt.r.Update = events.UpdateSet
		for state, current := range states {
			next, _, err := replica.Evaluate(events.OpUpdate, &tt.r, current, after, b.now)
			if want := slices.Contains(tt.holds, state); err != nil || next.Known() != want {
				t.Errorf("set if %s (expires %d, since %s) of a key that is %s: wrote = %t (%v), want %t",
					tt.r.If, tt.r.Expires, tt.r.Since, state, next.Known(), err, want)
			}
		}
	}
}

// A caller whose condition has failed learns which record to expect in its next attempt.
func TestEvaluate_DescribesCurrentRecord(t *testing.T) {
	b := newStoppedFixture(t)
	current := events.Record{Version: b.versionAt(0), Written: b.versionAt(-time.Second), Expires: b.at(time.Hour)}
	r := events.Request{Update: events.UpdateSet, If: events.IfAbsent}
	_, a, err := replica.Evaluate(events.OpUpdate, &r, current, b.versionAt(time.Second), b.now)
	if err != nil || a.Version != current.Written || a.Before != current.Written || a.Expires != current.Expires {
		t.Errorf("got %+v (%v), want the version that clients see and the expiry time of %+v", a, err, current)
	}

	_, a, err = replica.Evaluate(events.OpGet, &events.Request{}, current, events.Version{}, b.now)
	if err != nil || a.Version != current.Written || a.Expires != current.Expires {
		t.Errorf("a get returns %+v (%v), want the same", a, err)
	}
}

func TestEvaluate_Overwrites(t *testing.T) {
	b := newStoppedFixture(t)
	current := events.Record{Version: b.versionAt(0), Value: []byte("old")}
	evaluate := func(op events.Op, r events.Request) (events.Record, error) {
		next, _, err := replica.Evaluate(op, &r, current, b.versionAt(time.Second), b.now)
		return next, err
	}
	if next, err := evaluate(events.OpPut, events.Request{Value: []byte("new")}); string(next.Value) != "new" {
		t.Errorf("a put writes %+v (%v), want its value", next, err)
	}
	erase := events.Request{Update: events.UpdateSet, Expires: replica.Erased}
	if next, err := evaluate(events.OpUpdate, erase); !next.Deleted {
		t.Errorf("an erasing set writes %+v (%v), want a tombstone", next, err)
	}
	grow := events.Request{Update: events.UpdateAppend, Value: make([]byte, events.MaxValue)}
	if _, err := evaluate(events.OpUpdate, grow); !errors.Is(err, events.ErrTooLarge) {
		t.Errorf("an append beyond the limit: %v, want ErrTooLarge", err)
	}

	if replica.Blind(events.OpPut, &events.Request{Update: events.UpdateRead}) {
		t.Error("a read among puts does not get the current value")
	}
	install := events.Request{Update: events.UpdateInstall, Version: current.Version}
	for _, r := range []events.Request{{Update: events.UpdateStep}, install} {
		if err := replica.ValidateReplicatedUpdate(&r); !errors.Is(err, events.ErrBadRequest) {
			t.Errorf("%s with several copies: %v, want ErrBadRequest", r.Update, err)
		}
	}
}

// A record that moves here replaces only an older one, or the same value if its previous owner has found it expired.
func TestUpdate_Install(t *testing.T) {
	b := newFixture(t, "linux", cluster(1, 1))
	older, v := b.versionAt(-time.Second), b.versionAt(0)
	for _, tt := range []struct {
		name         string
		version      events.Version
		expires      int64
		status, then events.Status
	}{
		{"a value", v, b.at(time.Hour), events.StatusStored, events.StatusFound},
		{"the same value", v, b.at(time.Hour), events.StatusUnchanged, events.StatusFound},
		{"an older tombstone", older, replica.Erased, events.StatusUnchanged, events.StatusFound},
		{"the value's expiry", v, replica.Erased, events.StatusStored, events.StatusDeleted},
		{"the same expiry", v, replica.Erased, events.StatusUnchanged, events.StatusDeleted},
		{"the value after its expiry", v, b.at(time.Hour), events.StatusUnchanged, events.StatusDeleted},
	} {
		r := events.Request{Key: []byte("l1"), Update: events.UpdateInstall, Version: tt.version, Expires: tt.expires}
		status := b.one(events.OpUpdate, r).Status
		if then := b.one(events.OpGet, key("l1")).Status; status != tt.status || then != tt.then {
			t.Errorf("%s: got %s and then %s, want %s and %s", tt.name, status, then, tt.status, tt.then)
		}
	}
}
