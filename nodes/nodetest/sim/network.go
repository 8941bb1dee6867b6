package sim

import (
	"errors"
	"time"

	"dht/events"
	"dht/nodes/coordinator"
)

// network delivers messages, and loses, duplicates or delays some. A client's messages normally stay in order, as on a
// connection, so that a resend cannot overtake the original. Messages between nodes may be reordered.
type network struct {
	*Simulation
	cuts map[link]bool
	last map[link]time.Duration // arrival time of a client's latest message

	// tap, if set, sees each request and answer as it is sent. It may cut links or crash machines.
	tap func(l link, op events.Op, request, answer []byte)
}

// link is one direction between two parties, which are machines or clients.
type link struct{ from, to string }

// latest is the maximum delay of a message, unless it stalls.
const latest = 3 * time.Second

// carry sends a message, and calls bring for each copy that arrives.
func (n *network) carry(from, to string, bring func()) {
	w := &n.weather
	if n.cuts[link{from, to}] || n.chance(w.loss) {
		n.log(from, "→ %s is lost", to)
		return
	}
	for copies := 1; copies > 0; copies-- {
		late := n.about(w.delay)
		if n.chance(w.late) {
			late = n.upTo(latest)
		}
		if n.chance(w.twice) {
			copies++
		}
		late = min(late+n.distance(from)+n.distance(to), latest)
		if w.stall > 0 && n.chance(w.late/2) {
			late = n.upTo(w.stall)
		}
		if l := (link{from, to}); from[0] == 'c' && !w.overtakes {
			late = max(late, n.last[l]-n.now)
			n.last[l] = n.now + late
		}
		n.after(late, bring)
	}
}

// ask sends a request to a machine and passes its answers to reply. Duplicates never reach a restarted node, because
// the buffers of a real broker or connection do not outlive the process.
func (n *network) ask(from string, to *machine, op events.Op, message []byte, reply func([]byte)) {
	n.log(from, "→ %s %s %s", to.name, op, message)
	if n.tap != nil {
		n.tap(link{from, to.name}, op, message, nil)
	}
	var hears *life
	n.carry(from, to.name, func() {
		l := to.life
		if hears == nil {
			hears = l
		}
		if l == nil || l != hears {
			return
		}
		l.hear(op, message, func(answer []byte) {
			n.log(to.name, "→ %s answers %s", from, answer)
			if n.tap != nil {
				n.tap(link{to.name, from}, op, message, answer)
			}
			n.carry(to.name, from, func() { reply(answer) })
		})
	})
}

// peer is a process's connection to another node.
type peer struct {
	life *life
	to   *machine
}

// patience is how long a node waits for an answer on a fast link.
const patience = 2 * time.Second

// timeout returns how long a node waits for the answer to reqs, as package bus does.
func (p peer) timeout(reqs []events.Request) time.Duration {
	switch w, members := coordinator.WaitFor(reqs), p.life.node.Members(); {
	case w.HasDeadlines:
		return w.Longest
	case p.life.machine.weather.stall > 0: // as if queued behind a large message
		return p.life.machine.weather.stall
	case w.Coordinated:
		return members.Timeout(patience, p.life.clock.Now())
	default:
		return members.Link(p.to.name).Timeout(patience)
	}
}

// Reliable implements [coordinator.Reliable]. A cut link is reported by a timeout, as over TCP.
func (p peer) Reliable() bool {
	w := &p.life.machine.weather
	return w.twice == 0 && w.loss == 0
}

// Send implements [coordinator.Peer].
func (p peer) Send(op events.Op, reqs []events.Request, done func([]events.Answer, error)) {
	from := p.life.machine
	waits := true
	end := func(answers []events.Answer, err error) {
		if waits {
			waits = false
			done(answers, err)
		}
	}
	stop := p.life.after(p.timeout(reqs), func() {
		end(nil, &coordinator.NoAnswer{Sent: true, Overdue: true, Cause: errors.New("no answer in time")})
	})
	from.network.ask(from.name, p.to, op, events.AppendRequests(nil, reqs...), func(message []byte) {
		p.life.do(func() {
			if answers, err := events.AnswersOf(p.to.name, op, message, len(reqs)); err == nil {
				stop()
				end(answers, nil)
			}
		})
	})
}
