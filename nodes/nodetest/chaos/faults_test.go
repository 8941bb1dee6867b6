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

// fault is one injected failure of a node.
type fault struct {
	what       string
	from, to   time.Duration // since the start of the load
	lasts      time.Duration
	begin, end func()
}

const (
	doubleFaultOdds = 5 // one fault in five affects two nodes
	shortest        = 200 * time.Millisecond
	longest         = 5 * time.Second
	maxPause        = 1500 * time.Millisecond // the longest usual pause between two faults
	longPauseOdds   = 10                      // one pause in ten is longPause
	longPause       = 10 * time.Second
)

// disturb injects faults into one node at a time, sometimes two, until the time is up. All are healed when it returns.
func (c *cluster) disturb(begun time.Time, runTime time.Duration) (faults []fault) {
	for time.Since(begun) < runTime {
		gap := rand.N(maxPause)
		if rand.IntN(longPauseOdds) == 0 {
			gap = longPause
		}
		pause(c.t.Context(), gap)
		victims := rand.Perm(nodes)[:1]
		if rand.IntN(doubleFaultOdds) == 0 {
			victims = rand.Perm(nodes)[:2]
		}
		var now []fault
		for _, i := range victims {
			f := c.randomFault(i)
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

// randomFault returns a random fault for node i.
func (c *cluster) randomFault(i int) fault {
	exits := func(how syscall.Signal) fault {
		return fault{what: fmt.Sprint(name(i), " is stopped by ", how), begin: func() { c.stop(i, how) },
			end: func() { c.start(i); c.awaitReady(i) }}
	}
	if c.clocks && rand.IntN(4) == 0 {
		return c.clockFault(i)
	}
	kinds := 6
	if c.machines[i] != nil {
		kinds = 12 // mostly network faults
	}
	switch rand.IntN(kinds) {
	case 0, 1:
		return exits(syscall.SIGKILL)
	case 2:
		return exits(syscall.SIGTERM)
	case 3:
		return fault{what: name(i) + " is paused", begin: func() { c.signal(i, syscall.SIGSTOP) },
			end: func() { c.signal(i, syscall.SIGCONT) }}
	}
	if c.machines[i] != nil {
		return c.linkFault(i)
	}
	return c.partition(i)
}

// clockFault changes the wall clock of node i, and later corrects it.
func (c *cluster) clockFault(i int) fault {
	by := []time.Duration{-50 * 365 * 24 * time.Hour, -2 * time.Hour, -30 * time.Second, 3 * time.Second, time.Hour,
		70 * 365 * 24 * time.Hour}[rand.IntN(6)]
	return fault{what: fmt.Sprintf("the clock of %s is set by %v", name(i), by),
		begin: func() { setClock(c.t, c.clock(i), by) }, end: func() { setClock(c.t, c.clock(i), 0) }}
}

// partition cuts node i off from some or all of the others, possibly in one direction only.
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
