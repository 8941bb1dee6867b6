package coordinator

import (
	"bytes"
	"encoding/json"
	"fmt"
	"slices"
	"strconv"
	"sync"
	"time"

	"dht/events"
)

// dedupCache remember what became of writes by their ids, so that none is run twice: whoever sends one again gets
// the same answers. What is older than a sender would send again is forgotten, and what began first where there is
// too much. Of what was sent before, and is not known here, nobody can say what became as long as that may have been
// forgotten, or done by an earlier life of the node. Safe for concurrent use.
type dedupCache struct {
	refuse func(error) events.Answer
	after  func(d time.Duration, f func()) (stop func() bool)
	now    func() time.Time

	mu              sync.Mutex // guards what follows
	incompleteUntil time.Time  // until then something may have been forgotten that is sent again
	young           generation
	old             generation // which began before
	timerSet        bool       // for the next one
}

// generation are outcomes that are forgotten together.
type generation struct {
	byID  map[string]*outcome
	begun time.Time // of the first
	bytes int       // that they take, about
}

// outcome is the answers to some writes, or who waits for them.
type outcome struct {
	answers  []events.Answer
	brief    []brief // instead of them, where they say nothing more
	template events.Answer
	done     bool
	waiting  []func([]events.Answer)
}

// brief is what most answers to writes say.
type brief struct {
	version events.Version
	status  events.Status
	owner   int
}

const (
	// dedupWindow is longer than anybody sends a write again after its first sending.
	dedupWindow = 10 * time.Second
	// maxGenerationBytes is how many bytes the outcomes of one generation take.
	maxGenerationBytes = 32 << 20
	outcomeBytes       = 200 // one without its answers
	answerBytes        = 400 // one without its value
	briefBytes         = 40
)

func newDedupCache(o ProposerOptions) *dedupCache {
	begun := o.Node.Clock.Now()
	return &dedupCache{refuse: o.Node.Refuse, after: o.After, now: o.Node.Clock.Now, incompleteUntil: begun.Add(dedupWindow),
		young: generation{byID: map[string]*outcome{}, begun: begun}}
}

// begin reports whether n writes are to be run; their answers are then given to what is returned. Otherwise reply
// gets those of the first time. again says that they were sent before.
func (o *dedupCache) begin(id string, n int, again bool, reply func([]events.Answer)) (func([]events.Answer), bool) {
	o.mu.Lock()
	known := o.find(id)
	switch {
	case known != nil && known.done:
		o.mu.Unlock()
		reply(known.list())
		return nil, false
	case known != nil:
		known.waiting = append(known.waiting, reply)
		o.mu.Unlock()
		return nil, false
	case again && o.now().Before(o.incompleteUntil):
		o.mu.Unlock()
		err := fmt.Errorf("%w: it was sent before, and what became of it then is not known", events.ErrUnknown)
		reply(slices.Repeat([]events.Answer{o.refuse(err)}, n))
		return nil, false
	}
	defer o.mu.Unlock()
	begun := &outcome{}
	o.add(id, begun)
	return func(answers []events.Answer) { o.complete(begun, answers, reply) }, true
}

func (o *dedupCache) find(id string) *outcome {
	if known := o.young.byID[id]; known != nil {
		return known
	}
	return o.old.byID[id]
}

func (o *dedupCache) add(id string, n *outcome) {
	if o.young.bytes > maxGenerationBytes {
		o.rotate()
	}
	o.young.byID[id] = n
	o.young.bytes += len(id) + outcomeBytes
	if !o.timerSet {
		o.timerSet = true
		o.after(dedupWindow, o.expire)
	}
}

// expire forgets what is old, also when nobody writes any more.
func (o *dedupCache) expire() {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.rotate(); len(o.old.byID) > 0 {
		o.after(dedupWindow, o.expire)
	} else {
		o.timerSet = false
	}
}

// rotate forgets the older generation, and begins another one. mu must be held.
func (o *dedupCache) rotate() {
	now := o.now()
	if until := o.young.begun.Add(dedupWindow); len(o.old.byID) > 0 && until.After(o.incompleteUntil) {
		o.incompleteUntil = until
	}
	o.old, o.young = o.young, generation{byID: map[string]*outcome{}, begun: now}
}

func (o *dedupCache) complete(n *outcome, answers []events.Answer, reply func([]events.Answer)) {
	o.mu.Lock()
	o.young.bytes += n.store(answers)
	n.done = true
	waiting := n.waiting
	n.waiting = nil
	o.mu.Unlock()
	for _, other := range waiting {
		other(n.list())
	}
	reply(answers) // last: they may lie in a buffer that is used again after it
}

// store remembers answers, and returns how many bytes that takes.
func (n *outcome) store(answers []events.Answer) (bytes int) {
	n.template = events.Answer{Node: answers[0].Node, Map: answers[0].Map}
	if slices.ContainsFunc(answers, n.needsFullCopy) {
		n.answers = slices.Clone(answers)
		for i := range answers {
			n.answers[i].Value = slices.Clone(answers[i].Value)
			bytes += answerBytes + len(answers[i].Value)
		}
		return bytes
	}
	n.brief = make([]brief, len(answers))
	for i := range answers {
		a := &answers[i]
		n.brief[i] = brief{a.Version, a.Status, a.Owner}
	}
	return len(answers) * briefBytes
}

func (n *outcome) needsFullCopy(a events.Answer) bool {
	return len(a.Value)+len(a.AlsoAsk)+len(a.Owners) > 0 || a.Code != "" || a.Reason != "" || a.To != "" ||
		a.Bytes != 0 || a.Expires != 0 || !a.Before.IsZero() || a.Map != n.template.Map
}

// list is the answers, for somebody else.
func (n *outcome) list() []events.Answer {
	if n.answers != nil {
		return slices.Clone(n.answers)
	}
	answers := slices.Repeat([]events.Answer{n.template}, len(n.brief))
	for i, b := range n.brief {
		answers[i].Version, answers[i].Status, answers[i].Owner = b.version, b.status, b.owner
	}
	return answers
}

// doOnce has the node carry out a message where nobody coordinates it: writes only once, whoever sends them again. They
// are known by their own ids, or all together by the message's name, see [Proposer.DoInParts]. What has neither nobody
// sends again.
func (c *Proposer) doOnce(op events.Op, reqs []events.Request, message string, reply func([]events.Answer),
	do func(events.Op, []events.Request, func([]events.Answer))) {
	id, alike := message, true
	if op.Writes() && message == "" {
		id, alike = nameOf(reqs)
	}
	switch {
	case !op.Writes() || alike && id == "":
		do(op, reqs, reply)
		return
	case !alike: // they may be sent again one by one
		all := &collector{reply: reply, answers: make([]events.Answer, len(reqs)), missing: len(reqs)}
		for i := range reqs {
			c.doOnce(op, reqs[i:i+1], "", func(answers []events.Answer) { all.add(i, answers[0]) }, do)
		}
		return
	}
	if reply, run := c.dedup.begin(id, len(reqs), reqs[0].Sent != 0, reply); run {
		do(op, reqs, reply)
	}
}

// nameOf is the name of writes that have one id, or none; alike reports whether they do.
func nameOf(reqs []events.Request) (id string, alike bool) {
	first := &reqs[0]
	for i := range reqs {
		if !bytes.Equal(reqs[i].ID, first.ID) {
			return "", false
		}
	}
	if len(first.ID) == 0 {
		return "", true
	}
	return nameAt(first, len(reqs)-1), true
}

func haveIDs(reqs []events.Request) bool {
	for i := range reqs {
		if len(reqs[i].ID) > 0 {
			return true
		}
	}
	return false
}

// nameAt is the name of the entry of a message at i. Under the same id that may be asked for once more which was
// refused because of its map, by another one; and what had to wait until others were asked.
func nameAt(r *events.Request, i int) string {
	name := string(r.ID) + "." + strconv.Itoa(i) + "." + strconv.FormatUint(r.Map.Epoch, 10)
	if r.AlsoAsked {
		name += "."
	}
	return name
}

// recentWrite is a message of writes that its sender may send again.
type recentWrite struct {
	ID      []byte `json:"id"`
	Answers []byte `json:"answers"`
}

// maxHandoverBytes bounds the bytes of a handover, which delays a node's stop and start.
const maxHandoverBytes = 1 << 20

// Handover lists what became of the recent writes, for [Proposer.Resume] after a restart. It is called when the node
// takes no more requests. It returns nil unless it can list them all.
func (c *Proposer) Handover() []byte {
	o := c.dedup
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.now().Before(o.incompleteUntil) {
		return nil
	}
	recent, size := []recentWrite{}, 0
	for _, g := range []*generation{&o.old, &o.young} {
		for id, outcome := range g.byID {
			if !outcome.done {
				return nil
			}
			w := recentWrite{[]byte(id), events.AppendAnswers(nil, outcome.list()...)}
			if size += len(w.ID) + len(w.Answers); size > maxHandoverBytes {
				return nil
			}
			recent = append(recent, w)
		}
	}
	handover, _ := json.Marshal(recent) // bytes can always be encoded
	return handover
}

// Resume takes the handover of the node's last run, before the first request. A write that is sent again then gets
// its first answer, or is run if it never arrived. Without a handover its outcome is unknown, unless the node is new.
func (c *Proposer) Resume(handover []byte) {
	var recent []recentWrite
	if json.Unmarshal(handover, &recent) != nil && !c.isNew() {
		return
	}
	o := c.dedup
	o.mu.Lock()
	defer o.mu.Unlock()
	for _, w := range recent {
		answers, err := events.DecodeAnswers(w.Answers)
		if err != nil || len(answers) == 0 {
			return
		}
		known := &outcome{done: true}
		o.young.bytes += known.store(answers)
		o.add(string(w.ID), known)
	}
	o.incompleteUntil = time.Time{}
}

// isNew reports whether no earlier run of this node can have left a write anywhere: it has always kept the only copy
// of its keys, and has no record.
func (c *Proposer) isNew() bool {
	m := c.Node.Map()
	return m.Epoch() == 1 && m.Copies() == 1 && c.Node.Store.Newest().IsZero()
}
