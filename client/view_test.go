package client

import (
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"dht/events"
	"dht/nodes/feed"
)

// newTestMirror returns a mirror that nothing feeds, and whose first comparison is complete.
func newTestMirror(t *testing.T) (*Mirror, *view) {
	c := New(nil, Options{})
	t.Cleanup(c.cancel)
	v := newView(c, WatchOptions{Values: events.MaxValue}, nil)
	_, compare, _ := v.nextWork()
	v.finishWork(compare, nil)
	return &Mirror{view: v}, v
}

// putAt returns a put of the key k, whose value is its version as a number.
func putAt(version byte) Change {
	value := fmt.Append(nil, version)
	return Change{Type: events.EventPut, Key: []byte("k"), Version: events.Version{version}, Value: value}
}

func deleteAt(version byte) Change {
	return Change{Type: events.EventDelete, Key: []byte("k"), Version: events.Version{version}}
}

// valueOfK returns the value of the key k, or "absent". It fails if Get and All disagree.
func valueOfK(t *testing.T, m *Mirror) string {
	t.Helper()
	value, exists := m.Get([]byte("k"))
	listed := false
	for key := range m.All() {
		listed = listed || string(key) == "k"
	}
	if listed != exists {
		t.Errorf("Get finds k: %t, All yields it: %t", exists, listed)
	}

	if !exists {
		return "absent"
	}
	return string(value)
}

func TestView_KeepsTheNewestChange(t *testing.T) {
	for name, tt := range map[string]struct {
		changes []Change
		want    string
	}{
		"a late put":                {[]Change{putAt(2), putAt(1)}, "2"},
		"a late delete":             {[]Change{putAt(2), deleteAt(1)}, "2"},
		"a late put after a delete": {[]Change{deleteAt(2), putAt(1)}, "absent"},
		"an expiry":                 {[]Change{putAt(1), deleteAt(1)}, "absent"},
		"a put after its expiry":    {[]Change{deleteAt(1), putAt(1)}, "absent"},
	} {
		m, v := newTestMirror(t)
		for _, c := range tt.changes {
			v.update(c)
		}
		if got := valueOfK(t, m); got != tt.want {
			t.Errorf("%s: got %s, want %s", name, got, tt.want)
		}
	}
}

// The view has version 5 when a comparison begins.
func TestView_Comparison(t *testing.T) {
	for name, tt := range map[string]struct {
		fed           []Change // while the comparison reads
		read          Change
		overrule      bool
		want          string
		comparesAgain bool
	}{
		"finds a missed put":            {nil, putAt(6), mayOverrule, "6", false},
		"finds a missed expiry":         {nil, deleteAt(5), mayOverrule, "absent", false},
		"finds a restored backup":       {nil, putAt(1), mayOverrule, "1", false},
		"is overtaken by a put":         {[]Change{putAt(7)}, putAt(6), mayOverrule, "7", false},
		"is overtaken by a delete":      {[]Change{deleteAt(7)}, putAt(6), mayOverrule, "absent", false},
		"hides a put after the restore": {[]Change{putAt(2)}, putAt(1), mayOverrule, "1", true},
		"only fetches a value":          {nil, putAt(1), false, "5", false},
	} {
		m, v := newTestMirror(t)
		v.update(putAt(5))
		v.lose(feed.Loss{Why: "a gap"})

		_, compare, _ := v.nextWork()
		for _, c := range tt.fed {
			v.update(c)
		}
		v.apply(tt.read, tt.overrule)
		v.finishWork(compare, nil)

		_, again, _ := v.nextWork()
		if got := valueOfK(t, m); got != tt.want || again != tt.comparesAgain {
			t.Errorf("a comparison %s: got %s, and compares again: %t", name, got, again)
		}
	}
}

// A comparison may have read a key before a change that the feed then lost, or it may have failed to read some.
func TestView_IsCurrentOnlyAfterACleanComparison(t *testing.T) {
	for name, tt := range map[string]struct {
		before, during *feed.Loss
		err            error
		want           viewState
		comparesAgain  bool
	}{
		"clean":            {before: &feed.Loss{}, want: current},
		"a loss meanwhile": {before: &feed.Loss{}, during: &feed.Loss{}, want: behind, comparesAgain: true},
		"the loss goes on": {before: &feed.Loss{Ongoing: true}, want: behind},
		"a failed read":    {before: &feed.Loss{}, err: events.ErrUnreachable, want: behind, comparesAgain: true},
		"a failed fetch":   {err: events.ErrUnreachable, want: behind, comparesAgain: true},
	} {
		_, v := newTestMirror(t)
		if tt.before != nil {
			v.lose(*tt.before)
			if len(v.work) == 0 || v.state != behind || v.why == nil {
				t.Errorf("%s: the loss wakes nobody, or is not reported", name)
			}
		}

		_, compare, _ := v.nextWork()
		if tt.during != nil {
			v.lose(*tt.during)
		}
		v.finishWork(compare, tt.err)

		if _, again, _ := v.nextWork(); v.state != tt.want || again != tt.comparesAgain {
			t.Errorf("%s: the state is %d, and it compares again: %t", name, v.state, again)
		}
		if tt.err != nil && !errors.Is(v.why, tt.err) {
			t.Errorf("%s: it is behind because of %v, want %v", name, v.why, tt.err)
		}
	}
}

func TestView_FetchesAMissingValue(t *testing.T) {
	for name, receive := range map[string]func(*view, Change){
		"from the feed": (*view).update,
		"from a read":   func(v *view, c Change) { v.apply(c, mayOverrule) },
	} {
		m, v := newTestMirror(t)
		v.update(putAt(1))
		receive(v, Change{Type: events.EventPut, Key: []byte("k"), Version: events.Version{2}, Bytes: 1})
		if keys, _, _ := v.nextWork(); valueOfK(t, m) != "1" || len(keys) != 1 || len(v.work) == 0 {
			t.Errorf("%s: the value is %q, and %d keys are fetched; want the old one and a fetch",
				name, valueOfK(t, m), len(keys))
		}
	}
}

func TestView_ForgetsOnlyHarmlessTombstones(t *testing.T) {
	deleteMany := func(v *view) {
		for i := range maxTombstones {
			v.update(Change{Type: events.EventDelete, Key: fmt.Append(nil, i), Version: events.Version{1}})
		}
	}

	m, v := newTestMirror(t)
	v.nextWork()
	v.update(deleteAt(2))
	deleteMany(v)
	v.apply(putAt(1), mayOverrule)
	if got := valueOfK(t, m); got != "absent" {
		t.Errorf("a slow read has brought back the value %s", got)
	}

	v.update(putAt(3))
	v.finishWork(false, nil)
	if got := valueOfK(t, m); got != "3" || len(v.tombstones) > maxTombstones {
		t.Errorf("a key that was created again is %s, and %d tombstones are left", got, len(v.tombstones))
	}
}

func TestMirror_AppliesOnlyWhatAWriteHasStored(t *testing.T) {
	for name, tt := range map[string]struct {
		op     events.Op
		update events.Update
		sent   string
		status events.Status
		want   string
	}{
		"a put":              {events.OpPut, "", "new", events.StatusStored, "new"},
		"an empty value":     {events.OpPut, "", "", events.StatusStored, ""},
		"a delete":           {events.OpDelete, "", "", events.StatusDeleted, "absent"},
		"a needless delete":  {events.OpDelete, "", "", events.StatusAbsent, "absent"},
		"a failed condition": {events.OpUpdate, events.UpdateSet, "new", events.StatusUnchanged, "1"},
		"an increment":       {events.OpUpdate, events.UpdateAdd, "2", events.StatusStored, "3"},
	} {
		m, v := newTestMirror(t)
		_, other := newTestMirror(t)
		var all mirrors
		all.add(v)
		all.add(other)
		v.update(putAt(1))

		r := events.Request{Key: []byte("k"), Update: tt.update, Value: append([]byte(nil), tt.sent...)}
		result := Result{Status: tt.status, Version: events.Version{2}, Value: []byte("3")}
		all.applyWrite(tt.op, &r, &options{}, &result)
		clear(r.Value) // the caller may reuse its buffer
		if got := valueOfK(t, m); got != tt.want {
			t.Errorf("after %s: got %q, want %q", name, got, tt.want)
		}
	}
}

// A mirror that is cut off must still hide a key at its expiry time.
func TestMirror_OwnWriteKeepsItsExpiryTime(t *testing.T) {
	for name, tt := range map[string]struct {
		options  options
		reported int64
		want     int64
	}{
		"reported by the node": {options{ttl: time.Second}, 1234, 1234},
		"from the TTL":         {options{ttl: time.Second}, 0, 1000}, // the expiry clock is at 0
		"from the option":      {options{expires: 5678}, 0, 5678},
	} {
		m, v := newTestMirror(t)
		var all mirrors
		all.add(v)
		result := Result{Status: events.StatusStored, Version: events.Version{2}, Expires: tt.reported}
		all.applyWrite(events.OpPut, &events.Request{Key: []byte("k")}, &tt.options, &result)
		own := v.entries["k"].expires

		// The feed reports the write with its exact expiry time, and then an older one that had none.
		fed, late := putAt(2), putAt(1)
		fed.ID = events.Version{1}
		fed.Expires = 9999
		late.ID = events.Version{2}
		v.update(fed)
		v.update(late)
		if got := []int64{own, v.entries["k"].expires}; !slices.Equal(got, []int64{tt.want, fed.Expires}) {
			t.Errorf("%s: the expiry times before and after the feed's reports are %v", name, got)
		}
		if valueOfK(t, m) == "absent" {
			t.Errorf("%s: the key is hidden before its expiry time", name)
		}
	}
}

// Only a key that the listing or the feed has shown during this comparison need not be read.
func TestView_Confirm(t *testing.T) {
	for name, tt := range map[string]struct {
		before, during []Change
		want           bool
	}{
		"the listed version":     {before: []Change{putAt(5)}, want: true},
		"a put meanwhile":        {during: []Change{putAt(6)}, want: true},
		"an unknown key":         {},
		"an older version":       {before: []Change{putAt(4)}},
		"an older put meanwhile": {during: []Change{putAt(4)}},
		"a restored backup":      {before: []Change{putAt(6)}},
		"a restored value":       {before: []Change{deleteAt(5)}},
	} {
		_, v := newTestMirror(t)
		for _, c := range tt.before {
			v.update(c)
		}
		v.round++
		for _, c := range tt.during {
			v.update(c)
		}
		if got := v.confirm([]byte("k"), events.Version{5}); got != tt.want {
			t.Errorf("%s: confirmed is %t", name, got)
		}
	}
}

func TestView_ReportsEachChangeOrFallsBehind(t *testing.T) {
	_, v := newTestMirror(t)
	v.queue = newWatchQueue(v.client.clock)
	if !v.lacks(&feed.Change{Type: events.EventPut, Key: []byte("k"), Version: events.Version{1}}) {
		t.Error("a new key is no news")
	}

	v.update(putAt(1))
	if !v.lacks(&feed.Change{Type: events.EventDelete, Key: []byte("k"), Version: events.Version{2}}) {
		t.Error("the delete of a key that the watcher knows is no news")
	}

	v.update(deleteAt(2))
	if got := v.queue.items[0].change.Type; got != events.EventDelete {
		t.Errorf("the watcher gets a %s, want the delete", got)
	}

	v.queue.maxBytes = 0
	v.update(putAt(3))
	if _, compare, _ := v.nextWork(); !compare || v.state != behind {
		t.Errorf("with a full queue, the state is %d, and it compares again: %t", v.state, compare)
	}
}
