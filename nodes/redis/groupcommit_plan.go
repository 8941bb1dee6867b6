package redis

import (
	"cmp"
	"slices"

	"dht/nodes/paxos"
	"dht/nodes/txn"
)

const (
	// maxGroupedValue is the size from which a command is not grouped, and a key only with itself. A two-phase commit
	// writes about five times the bytes.
	maxGroupedValue = 16 << 10
	maxGroupBytes   = 1 << 20 // of the commands of a group

	// A two-phase commit takes as long as so many writes in a row, and one more for each keysPerStep keys.
	atOnceSteps    = 2  // its keys are locked at once
	orderedSteps   = 5  // beside older nodes
	contendedSteps = 10 // it also waits for the commits of other clients
	keysPerStep    = 16

	maxLargeKeys = 256
)

// groupPlanner chooses the groups of a connection. Their size adapts like a congestion window, because a group
// conflicts with other clients more often than its commands would. The zero value is ready to use.
type groupPlanner struct {
	window float64         // the most units in a group; 0 means no limit
	large  map[string]bool // keys that were found to exceed maxGroupedValue
}

// failed records that a group of so many units was not executed, perhaps because of large keys.
func (p *groupPlanner) failed(units int, largeKeys [][]byte) {
	if len(largeKeys) == 0 {
		p.window = float64(units / 2)
		return
	}

	if p.large == nil || len(p.large) >= maxLargeKeys {
		p.large = map[string]bool{}
	}
	for _, key := range largeKeys {
		p.large[string(key)] = true
	}
}

func (p *groupPlanner) succeeded() { p.widen(1 + p.window/4) }

func (p *groupPlanner) widen(by float64) {
	if p.window > 0 {
		p.window = min(p.window+by, maxHeld)
	}
}

// next returns how many of the first held commands to group so as to save the most time, or 0. A group begins and ends
// with a transaction, because the ordinary pipeline is faster for the commands around it.
func (p *groupPlanner) next(s *session, held []heldCall) (n int) {
	isTransaction := func(h *heldCall) bool { return h.unit != nil && s.needsBarrier(h.cmd) }
	if !isTransaction(&held[0]) {
		return 0
	}

	g := candidateGroup{
		txns:       s.server.txns,
		contended:  &s.server.coordinator.Proposer.Contended,
		twoPhase:   s.server.txns.HasIntents(),
		quietSteps: orderedSteps,
	}
	if s.server.node.Members().View().HasGuests {
		g.quietSteps = atOnceSteps
	}
	if s.server.registry.Notifies() {
		g.writers = map[string]bool{}
	}

	best := 0
	for i := range held {
		h := &held[i]
		if h.unit == nil {
			continue
		}

		g.add(h.unit, isTransaction(h), p.large)
		if !g.canCommit() || float64(g.units) > cmp.Or(p.window, maxHeld) {
			break
		}
		if saved := g.savedSteps(); isTransaction(h) && g.units > 1 && saved >= best {
			best = saved
			n = i + 1
		}
	}

	if n == 0 {
		p.widen(1.0 / 8) // slowly, so that a lasting conflict wastes few attempts
	}
	return n
}

// candidateGroup describes commands that might commit together.
type candidateGroup struct {
	txns       *txn.Manager
	contended  *paxos.Contention
	quietSteps int  // of a two-phase commit without contended keys
	twoPhase   bool // several keys need a two-phase commit; otherwise they need one owner

	keys, written   txn.KeySet
	units           int
	bytes           int64
	hasLargeKey     bool // among those that may be written
	hasContendedKey bool
	severalOwners   bool

	// A commit causes one notification for each key. While clients listen, a plain write such as EXPIRE therefore
	// shares its key with no other write. writers then tells for each key whether a transaction writes it.
	writers    map[string]bool
	hidesEvent bool

	steps   int  // how many rounds the commands would take in a row without group commit
	inBatch bool // the last one shares its round with the plain commands that follow
}

func (g *candidateGroup) add(unit []call, isTransaction bool, large map[string]bool) {
	var written txn.KeySet
	for i := range unit {
		c := &unit[i]
		g.bytes += queuedSize(c.Args)
		for _, key := range c.keys() {
			g.keys.Add(key)
			if !g.twoPhase && !g.txns.SameOwners([][]byte{g.keys.Keys[0], key}) {
				g.severalOwners = true
			}
			if c.cmd.write {
				written.Add(key)
				g.hasLargeKey = g.hasLargeKey || large[string(key)]
			}
		}
	}
	g.written.Add(written.Keys...)
	g.units++
	isContended := slices.ContainsFunc(written.Keys, g.contended.Has)
	g.hasContendedKey = g.hasContendedKey || isContended

	if g.writers != nil {
		for _, key := range written.Keys {
			byTransaction, again := g.writers[string(key)]
			if again && !(byTransaction && isTransaction) {
				g.hidesEvent = true
			}
			g.writers[string(key)] = isTransaction
		}
	}

	switch {
	case isTransaction && len(written.Keys) > 1:
		g.steps += g.twoPhaseSteps(isContended)
	case isTransaction || !g.inBatch:
		g.steps++
	}
	g.inBatch = !isTransaction
}

func (g *candidateGroup) canCommit() bool {
	locksLargeKey := g.hasLargeKey && len(g.keys.Keys) > 1
	if locksLargeKey || g.severalOwners || g.hidesEvent {
		return false
	}
	return len(g.keys.Keys) <= txn.MaxAcrossOwners && g.bytes <= maxGroupBytes
}

// savedSteps returns how much sooner one commit is done than the commands would be without group commit.
func (g *candidateGroup) savedSteps() int {
	if !g.twoPhase || len(g.keys.Keys) == 1 {
		return g.steps - 1
	}
	return g.steps - g.twoPhaseSteps(g.hasContendedKey) - len(g.written.Keys)/keysPerStep
}

func (g *candidateGroup) twoPhaseSteps(contended bool) int {
	if contended {
		return contendedSteps
	}
	return g.quietSteps
}
