//go:build unix

package chaos_test

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"syscall"
	"time"
)

// fault is something bad that happens to one node.
type fault struct {
	what       string
	from, to   time.Duration // since the beginning
	lasts      time.Duration
	begin, end func()
}

const (
	oneInFive = 5 // times two nodes are disturbed
	shortest  = 200 * time.Millisecond
	longest   = 5 * time.Second
	calm      = 1500 * time.Millisecond // at most, between two faults; but
	oneInTen  = 10                      // times
	longCalm  = 10 * time.Second
)

// disturb lets bad things happen to one node, now and then to two, until the time is over.
// When it returns all is well again.
func (c *cluster) disturb(begun time.Time, lasting time.Duration) (faults []fault) {
	for time.Since(begun) < lasting {
		rest := rand.N(calm)
		if rand.IntN(oneInTen) == 0 {
			rest = longCalm
		}
		pause(c.t.Context(), rest)
		victims := rand.Perm(nodes)[:1]
		if rand.IntN(oneInFive) == 0 {
			victims = rand.Perm(nodes)[:2]
		}
		var now []fault
		for _, i := range victims {
			f := c.draw(i)
			f.lasts, f.from = shortest+rand.N(longest-shortest), time.Since(begun)
			f.begin()
			now = append(now, f)
		}
		slices.SortFunc(now, func(a, b fault) int { return int(a.lasts - b.lasts) })
		for i := range now {
			pause(c.t.Context(), now[i].lasts-(time.Since(begun)-now[i].from))
			now[i].end()
			now[i].to = time.Since(begun)
		}
		faults = append(faults, now...)
	}
	return faults
}

// draw draws what happens to node i.
func (c *cluster) draw(i int) fault {
	dies := func(how syscall.Signal) fault {
		return fault{what: fmt.Sprint(name(i), " ends by ", how), begin: func() { c.end(i, how) },
			end: func() { c.start(i); c.awaitReady(i) }}
	}
	if c.clocks && rand.IntN(4) == 0 {
		return c.setsClock(i)
	}
	kinds := 6
	if c.machines[i] != nil {
		kinds = 12 // most are of the network
	}
	switch rand.IntN(kinds) {
	case 0, 1:
		return dies(syscall.SIGKILL)
	case 2:
		return dies(syscall.SIGTERM)
	case 3:
		return fault{what: name(i) + " stands still", begin: func() { c.signal(i, syscall.SIGSTOP) },
			end: func() { c.signal(i, syscall.SIGCONT) }}
	}
	if c.machines[i] != nil {
		return c.spoil(i)
	}
	return c.partition(i)
}

// setsClock sets the wall clock of node i, and then right again.
func (c *cluster) setsClock(i int) fault {
	by := []time.Duration{-50 * 365 * 24 * time.Hour, -2 * time.Hour, -30 * time.Second, 3 * time.Second, time.Hour,
		70 * 365 * 24 * time.Hour}[rand.IntN(6)]
	return fault{what: fmt.Sprintf("the clock of %s is set by %v", name(i), by),
		begin: func() { setClock(c.t, c.clock(i), by) }, end: func() { setClock(c.t, c.clock(i), 0) }}
}

// partition cuts node i off from some others, or from all; maybe one way only.
func (c *cluster) partition(i int) fault {
	loses, sides := rand.IntN(2) == 0, rand.IntN(3)
	others := slices.DeleteFunc(rand.Perm(nodes), func(j int) bool { return j == i })[:1+rand.IntN(nodes-1)]
	var names []string
	for _, j := range others {
		names = append(names, name(j))
	}
	var heal []func()
	return fault{
		what: fmt.Sprintf("%s %s %s, loses=%v", name(i), []string{"| ", "-|", "|-"}[sides], strings.Join(names, ","), loses),
		begin: func() {
			for _, j := range others {
				if sides != 1 {
					heal = append(heal, c.links.cut(j, i, loses))
				}
				if sides != 2 {
					heal = append(heal, c.links.cut(i, j, loses))
				}
			}
		},
		end: func() {
			for _, h := range heal {
				h()
			}
		},
	}
}
