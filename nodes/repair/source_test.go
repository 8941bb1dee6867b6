package repair_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"dht/events"
	"dht/nodes/nodetest"
	"dht/nodes/origin"
	"dht/nodes/repair"
)

var heldKeys = origin.LastRun{IsRecorded: true, HeldKeys: true, Epoch: 1}

// tryRefill lets a node hear the others, and attempts its refill a few times. It reports whether the node serves.
// o.Ask, if set, is called before each request, and o.Failed after each attempt.
func (j *journals) tryRefill(name string, o repair.Options) bool {
	j.tb.Helper()
	j.hearAll(name)

	errGaveUp := errors.New("gave up")
	attempts := 0
	before, after := o.Ask, o.Failed
	o.Node = j.nodes[name]
	o.Failed = func(err error) {
		attempts++
		if after != nil {
			after(err)
		}
	}
	o.Ask = func(ctx context.Context, to string, op events.Op, reqs []events.Request) ([]events.Answer, error) {
		if before != nil {
			_, _ = before(ctx, to, op, reqs)
		}
		return j.request(name, to, op, reqs)
	}
	o.Wait = func(context.Context, time.Duration) error {
		if attempts == 3 {
			return errGaveUp
		}
		return nil
	}

	if err := repair.New(o).Refill(j.tb.Context()); err != nil && err != errGaveUp {
		j.tb.Fatal(err)
	}
	return j.nodes[name].Ready() == nil
}

func (j *journals) hearAll(name string) {
	for other, n := range j.nodes {
		if other != name {
			j.nodes[name].Members().RecordInfo(n.Info(), events.PathNATS, time.Now())
		}
	}
}

// afterPowerCut returns a cluster with one key, of which the named nodes have started empty.
func afterPowerCut(t *testing.T, lastRun origin.LastRun, empty ...string) *journals {
	j := openJournals(t, nodetest.Three(1, 3))
	j.fill(1)
	j.lastRun = lastRun
	for _, name := range empty {
		j.lose(name)
	}
	return j
}

func TestRefill_NeedsSource(t *testing.T) {
	t.Parallel()
	all := []string{"linux", "mac", "android"}
	noRecords := func(func(events.Record) error) error { return nil }

	for _, test := range []struct {
		name    string
		lastRun origin.LastRun
		empty   []string
		options repair.Options
		serves  bool
	}{
		{name: "all are empty", lastRun: heldKeys, empty: all},
		{name: "one has its records", lastRun: heldKeys, empty: all[:2], serves: true},
		{name: "it never held a key", lastRun: origin.LastRun{IsRecorded: true}, empty: all, serves: true},
		{name: "it set data aside", lastRun: heldKeys, empty: all, options: repair.Options{Older: noRecords}, serves: true},
	} {
		t.Run(test.name, func(t *testing.T) {
			j := afterPowerCut(t, test.lastRun, test.empty...)
			if got := j.tryRefill("linux", test.options); got != test.serves {
				t.Errorf("serves = %t, want %t", got, test.serves)
			}
			isMissing := j.nodes["linux"].Info().UnreadySubcode == events.SubcodeDataMissing
			if isMissing == test.serves {
				t.Errorf("reports missing data = %t", isMissing)
			}
		})
	}
}

// The node that is confirmed first refills from nodes that wait, and is no source for them.
func TestRefill_ConfirmationCountsForOneNode(t *testing.T) {
	t.Parallel()
	j := afterPowerCut(t, heldKeys, "linux", "mac", "android")
	j.tryRefill("android", repair.Options{})
	j.tryRefill("linux", repair.Options{})
	if err := j.nodes["linux"].ConfirmLoss(); err != nil {
		t.Fatal(err)
	}
	if !j.tryRefill("linux", repair.Options{}) {
		t.Fatal("linux does not serve after its confirmation")
	}

	j.vote("linux", events.OpPrepare, events.Request{Key: []byte("k"), Version: events.NewClock(time.Now).Next()})
	if j.tryRefill("mac", repair.Options{}) {
		t.Error("mac serves without its own confirmation")
	}
}

// A node that has not finished its refill may have only some of the records.
func TestRefill_PartialCopyIsNoSource(t *testing.T) {
	t.Parallel()
	j := afterPowerCut(t, heldKeys, "linux", "mac", "android")
	j.vote("mac", events.OpAccept,
		events.Request{Key: []byte("k"), Value: []byte("v"), Version: events.NewClock(time.Now).Next(), Repair: true})
	if j.tryRefill("linux", repair.Options{}) {
		t.Error("linux serves")
	}
}

func TestRefill_SourceLosesItsDisk(t *testing.T) {
	t.Parallel()
	j := afterPowerCut(t, heldKeys, "linux", "mac")
	loseSource := func(context.Context, string, events.Op, []events.Request) ([]events.Answer, error) {
		if !j.nodes["android"].Refilling() {
			j.lose("android")
			j.hearAll("linux")
		}
		return nil, nil
	}
	if j.tryRefill("linux", repair.Options{Ask: loseSource}) {
		t.Error("linux serves")
	}
}

// giveRecord makes an empty node serve one record, as if its disk had come back.
func (j *journals) giveRecord(name string) {
	j.vote(name, events.OpAccept,
		events.Request{Key: []byte("k"), Value: []byte("v"), Version: events.NewClock(time.Now).Next(), Repair: true})
	if err := j.nodes[name].FinishRefill(events.Version{}); err != nil {
		j.tb.Fatal(err)
	}
}

func TestRefill_SourceReturns(t *testing.T) {
	t.Parallel()
	j := afterPowerCut(t, heldKeys, "linux", "mac", "android")
	returnDisk := func(error) {
		if j.nodes["linux"].Missing() != nil && j.nodes["mac"].Refilling() {
			j.giveRecord("mac")
			j.hearAll("linux")
		}
	}
	if !j.tryRefill("linux", repair.Options{Failed: returnDisk}) || j.get("linux", "k").Status != events.StatusFound {
		t.Errorf("linux does not serve the record of mac: %+v", j.get("linux", "k"))
	}
}

// The records of a node that was still empty when they were requested must be requested again.
func TestRefill_SourceReturnsDuringCopy(t *testing.T) {
	t.Parallel()
	j := afterPowerCut(t, heldKeys, "linux", "mac", "android")
	returnDisk := func(_ context.Context, to string, op events.Op, _ []events.Request) ([]events.Answer, error) {
		isLastRequest := to == "android" && op == events.OpRecords
		if isLastRequest && j.nodes["mac"].Refilling() {
			j.giveRecord("mac")
			j.hearAll("linux")
		}
		return nil, nil
	}
	if !j.tryRefill("linux", repair.Options{Ask: returnDisk}) || j.get("linux", "k").Status != events.StatusFound {
		t.Errorf("linux does not serve the record of mac: %+v", j.get("linux", "k"))
	}
}

// A laptop that once held keys neither waits for a source, nor is one.
func TestRefill_NodeThatStoresNothing(t *testing.T) {
	t.Parallel()
	layout := nodetest.Three(2, 2)
	layout.Nodes[1].Rule = "nothing"
	j := openJournals(t, layout)
	j.lastRun = heldKeys
	for name := range j.nodes {
		j.lose(name)
	}
	if !j.tryRefill("mac", repair.Options{}) {
		t.Error("mac, which stores nothing, does not serve")
	}

	info := j.nodes["mac"].Info()
	info.Newest = events.NewClock(time.Now).Next()
	info.Clean = false // so it is still a partner
	reportRecords := func(context.Context, string, events.Op, []events.Request) ([]events.Answer, error) {
		j.nodes["linux"].Members().RecordInfo(info, events.PathNATS, time.Now())
		return nil, nil
	}
	if j.tryRefill("linux", repair.Options{Ask: reportRecords}) {
		t.Error("linux serves")
	}
}
