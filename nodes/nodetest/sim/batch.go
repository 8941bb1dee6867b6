package sim

import (
	"io"

	"dht/events"
	"dht/nodes/coordinator"
)

// RunBatches is like [Run], but clients also send pipelines of gets, which a node executes as one [coordinator.Batch].
// In some runs each key has one copy, and clients also run transactions on keys that have the same owner.
func RunBatches(seed uint64, trace io.Writer) Result {
	s := newRun(seed, trace)
	w := &s.params
	if s.chance(0.3) {
		s.oneCopy(w)
		s.withTransactions(w)
		w.requests = 30
	}
	w.keys = maxKeys
	w.batches = 0.4
	w.expiring = 0
	return s.simulate()
}

// getMany sends two to four gets, often of the same key, to some node as one pipeline. It calls then once, after the
// answers or the timeout, or at once if that node is not serving.
func (c *client) getMany(then func()) {
	m := c.machines[c.IntN(len(c.machines))]
	p := m.process
	if p == nil || p.stopping || c.now < p.resumes {
		then()
		return
	}

	gets := make([]Operation, 2+c.IntN(3))
	pending := true
	for i := range gets {
		gets[i] = Operation{Client: c.number, Key: c.key(), Kind: Get, Call: c.steps}
	}

	end := func(answers []*events.Answer) {
		if pending {
			pending = false
			c.noteGets(gets, answers)
			then()
		}
	}

	serve := func(b *coordinator.Batch) {
		for _, o := range gets {
			b.Submit(events.OpGet, events.Request{Key: []byte(o.Key)})
		}
		b.Wait()
		var answers []*events.Answer
		for i := range gets {
			answers = append(answers, outcome(b, i))
		}
		c.network.deliver(m.name, c.name, func() { end(answers) })
	}

	c.after(timeout, func() { end(nil) })
	c.network.deliver(c.name, m.name, func() { p.do(func() { p.gateway.run(serve) }) })
}

// noteGets adds the gets of a pipeline to the history. The history treats them as concurrent, so their order is checked
// here: a later get must not return an older version of a key than an earlier get. answers is nil after a timeout.
func (c *client) noteGets(gets []Operation, answers []*events.Answer) {
	newest := map[string]events.Version{}
	for i, a := range answers {
		o := &gets[i]
		o.Return = c.steps
		c.note(o, a)

		if a.Status != events.StatusFound {
			continue
		}
		if a.Version.Compare(newest[o.Key]) < 0 {
			c.reordered = append(c.reordered, o.Key)
		}
		newest[o.Key] = a.Version
	}
}
