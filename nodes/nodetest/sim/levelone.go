package sim

import (
	"fmt"
	"io"
	"time"

	"dht/events"
)

// RunLevelOne is like [Run], and checks that requests at level one, which wait for only one owner, destroy no value.
//
// Some keys get a value with a TTL, and then a value without one. During a long partition an owner may miss the second
// value, and see the first one expire. Meanwhile every owner gets requests at level one that change nothing. At the
// end, all owners must have the second value if it was acknowledged.
func RunLevelOne(seed uint64, trace io.Writer) Result {
	s := newRun(seed, trace)
	// cutFor is the mean length of a partition. It exceeds renewalTTL, so that the first value can expire meanwhile.
	s.params.cutFor = 5 * time.Second
	s.params.faultEvery = pick(s, time.Second, 3*time.Second)
	s.params.renewals = 8

	renewals := make([]renewal, s.params.renewals)
	for i := range renewals {
		renewals[i] = renewal{Simulation: s, key: fmt.Sprint("r", i)}
		s.after(s.upTo(faultPeriod), renewals[i].start)
	}

	result := s.simulate()
	for _, r := range renewals {
		if r.isLost() {
			result.Violations = append(result.Violations, "the acknowledged value of "+r.key+" is lost")
		}
	}
	return result
}

// renewal is a key that gets a value with a TTL, and then one without.
type renewal struct {
	*Simulation
	key     string
	renewed bool // the second put was acknowledged
}

const renewalTTL = 2 * time.Second

// start puts the value with a TTL, and once that is acknowledged, replaces it at a random time within the TTL.
func (r *renewal) start() {
	r.put(events.Request{Value: []byte("old"), TTL: renewalTTL.Milliseconds()}, func() {
		r.probe()
		r.after(r.upTo(renewalTTL), func() {
			r.put(events.Request{Value: []byte("new")}, func() { r.renewed = true })
		})
	})
}

// put writes the key at the default level, and calls stored once if that is acknowledged.
func (r *renewal) put(q events.Request, stored func()) {
	pending := true
	r.send(events.OpPut, q, func(a *events.Answer) {
		if pending && a.Status == events.StatusStored {
			pending = false
			stored()
		}
	})
}

// probe sends reads, and updates whose condition never holds, at level one until the faults stop.
func (r *renewal) probe() {
	if r.now >= faultPeriod {
		return
	}
	r.after(r.about(renewalTTL/4), r.probe)

	op := events.OpGet
	q := events.Request{Level: events.LevelOne}
	if r.chance(0.5) {
		op = events.OpUpdate
		q.Update = pick(r.Simulation, events.UpdateSet, events.UpdateTouch, events.UpdateDelete)
		q.If = events.IfVersion
		// No write has this version, so the condition fails.
		q.Before = events.Unwritten()
	}
	r.send(op, q, func(*events.Answer) {})
}

// send has a random client send q to a random owner of the key.
func (r *renewal) send(op events.Op, q events.Request, done func(*events.Answer)) {
	c := pick(r.Simulation, r.clients...)
	q.Key = []byte(r.key)
	q.Map = c.clusterMap.ID()
	q.ID = c.nextID()
	q.To = pick(r.Simulation, c.coordinators(q.Key)...)
	if op.Writes() {
		// Like a real client, set the time after which the node must refuse the write.
		q.Cutoff = c.cutoffs.Now().Add(timeout)
	}
	c.send(op, q, done)
}

// isLost reports whether an owner lacks the acknowledged value at the end of the run.
func (r *renewal) isLost() bool {
	for _, name := range r.latestMap.Names(r.latestMap.Owners([]byte(r.key), nil)) {
		if r.renewed && string(r.machine(name).disk.records[r.key].Value) != "new" {
			return true
		}
	}
	return false
}
