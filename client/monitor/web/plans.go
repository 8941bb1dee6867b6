package web

import (
	"crypto/rand"
	"slices"
	"sync"
	"time"

	"dht/client/restore"
)

// A plan stays in the node's memory, so their number and lifetime are limited.
const (
	maxPlans     = 4
	planLifetime = 10 * time.Minute
)

// plans holds the plans of restores between their preview and their confirmation. Computing a plan again at the
// confirmation could include writes that the user has not seen. The zero value is ready to use.
type plans struct {
	mu   sync.Mutex
	held []heldPlan // oldest first
}

type heldPlan struct {
	id     string
	plan   *restore.Plan
	expiry *time.Timer
}

// add takes ownership of plan, and returns an ID that cannot be guessed. At the limit it discards the oldest plan.
func (p *plans) add(plan *restore.Plan) string {
	p.mu.Lock()
	defer p.mu.Unlock()
	if len(p.held) == maxPlans {
		p.removeLocked(0).Close()
	}

	id := rand.Text()
	expiry := time.AfterFunc(planLifetime, func() {
		if expired := p.take(id); expired != nil {
			expired.Close()
		}
	})
	p.held = append(p.held, heldPlan{id, plan, expiry})
	return id
}

// take removes and returns a plan, which the caller must close. It returns nil if there is none with that ID.
func (p *plans) take(id string) *restore.Plan {
	p.mu.Lock()
	defer p.mu.Unlock()
	i := slices.IndexFunc(p.held, func(h heldPlan) bool { return h.id == id })
	if i < 0 {
		return nil
	}
	return p.removeLocked(i)
}

// close discards all plans.
func (p *plans) close() {
	p.mu.Lock()
	defer p.mu.Unlock()
	for len(p.held) > 0 {
		p.removeLocked(0).Close()
	}
}

func (p *plans) removeLocked(i int) *restore.Plan {
	h := p.held[i]
	h.expiry.Stop()
	p.held = slices.Delete(p.held, i, i+1)
	return h.plan
}
