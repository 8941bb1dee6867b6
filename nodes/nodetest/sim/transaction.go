package sim

import (
	"io"
	"slices"
	"strconv"
	"strings"

	"dht/events"
	"dht/nodes/coordinator"
)

// RunTransactions is [Run] where clients also change several keys in one step.
func RunTransactions(seed uint64, trace io.Writer) Result {
	s := &Simulation{loop: newLoop(seed, trace)}
	s.weather = s.forecast()
	s.withTransactions(&s.weather)
	return s.live()
}

// RunAcrossOwners is [RunTransactions] with more nodes than copies, so that the keys of a transaction have different
// owners, and some of them can be reached while others cannot.
func RunAcrossOwners(seed uint64, trace io.Writer) Result {
	s := &Simulation{loop: newLoop(seed, trace)}
	s.weather = s.forecast()
	w := &s.weather
	s.withTransactions(w)
	w.copies = pick(s, 2, 3, 3)
	w.nodes, w.most = max(4, w.copies+1+s.IntN(3)), 3
	w.requests = 40
	return s.live()
}

func (s *Simulation) withTransactions(w *weather) {
	w.keys, w.transactions = maxKeys, pick(s, 0.3, 0.7)
	w.twice = 0 // no connection brings a message twice
	w.lent, w.unknown = 0, 1
}

// Part is what a transaction does with one key.
type Part struct {
	Key           string
	Owners        string // when it was read, in the order of their names
	Before, After State
}

// transact has some node read two or three keys, and commit changes of them.
func (c *client) transact(then func()) {
	l := c.machines[c.IntN(len(c.machines))].life
	if l == nil || l.deaf || c.now < l.resumes {
		then()
		return
	}
	o := Operation{Client: c.number, Kind: Transact, Call: c.steps}
	keys, waits := c.Perm(maxKeys)[c.IntN(2):], true
	var changes []coordinator.Change
	end := func(err error) {
		if !waits {
			return
		}
		if waits = false; len(changes) == len(keys) {
			c.noteTransaction(o, err)
		}
		then()
	}
	c.after(2*timeout, func() { end(events.ErrUnknown) })
	read := func(key string) {
		l.gateway.shared.Do(events.OpGet, events.Request{Key: []byte(key)}, 0, func(a events.Answer, err error) {
			if err != nil || !waits {
				end(err)
				return
			}
			part, change := c.changeOf(key, a)
			if o.Parts, changes = append(o.Parts, part), append(changes, change); len(changes) == len(keys) {
				l.gateway.shared.Commit(changes, events.LevelQuorum, end)
			}
		})
	}
	for _, k := range keys {
		l.after(c.about(c.weather.delay), func() { read(key(k)) })
	}
}

// changeOf draws what becomes of a key that was read.
func (c *client) changeOf(key string, read events.Answer) (Part, coordinator.Change) {
	owners := slices.Sorted(slices.Values(c.law.Names(c.law.Owners([]byte(key), nil))))
	part := Part{Key: key, Owners: strings.Join(owners, ",")}
	r := events.Request{Key: []byte(key), Update: events.UpdateRead, If: events.IfAbsent}
	if read.Status == events.StatusFound {
		value, _ := strconv.ParseInt(string(read.Value), 10, 64)
		part.Before, r.If, r.Before = State{true, value}, events.IfVersion, read.Version
	}
	switch {
	case c.lost >= c.weather.unknown || c.chance(0.3):
		part.After = part.Before
	case c.chance(0.2):
		r.Update = events.UpdateDelete
	default:
		part.After = State{true, 1 + c.Int64N(1e9)}
		r.Update, r.Value = events.UpdateSet, strconv.AppendInt(nil, part.After.Value, 10)
	}
	return part, coordinator.Change{Read: read, Write: r}
}

// noteTransaction adds a transaction to the history, unless it surely had no effect.
func (c *client) noteTransaction(o Operation, err error) {
	o.Return, o.Unknown = c.steps, err != nil && events.CodeOf(err) == events.ErrUnknown
	c.log(c.name, "%v: %v", o, err)
	if err == nil || o.Unknown && c.lost < c.weather.unknown {
		c.history = append(c.history, o)
	}
	if o.Unknown {
		c.lost++
	}
}

// intents counts those on all disks.
func (s *Simulation) intents() (n int) {
	for _, m := range s.machines {
		for _, r := range m.disk.records {
			if r.IsIntent() {
				n++
			}
		}
	}
	return n
}
