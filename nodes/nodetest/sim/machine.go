package sim

import (
	"bytes"
	"context"
	"errors"
	"time"

	"dht/events"
	"dht/nodes"
	"dht/nodes/coordinator"
	"dht/nodes/heal"
	"dht/nodes/members"
)

// machine has a disk and a clock, which survive restarts, and runs at most one node process at a time.
type machine struct {
	*Simulation
	name  string
	disk  *disk
	watch *watch
	life  *life // nil while the node is down

	absent    time.Duration // the node cannot start before this time
	suspended time.Duration // when it last fell asleep or was paused
	wakes     time.Duration // when the sleep or pause ends
}

// life is one run of a node, from start to stop or crash. Its timers and messages go through do, so that none is
// handled while it is suspended or after it has ended.
type life struct {
	machine      *machine
	clock        *events.Clock
	calendar     *events.Calendar
	store        *store
	rounds       *coordinator.Proposer
	node         *nodes.Node
	begun        time.Duration
	resumes      time.Duration // it answers no requests before this time
	asleep       time.Duration // its events are delayed until this time
	serves       bool
	deaf         bool // it is shutting down, and ignores requests
	amongLegacy  bool // to this process, the other nodes seem to run release 0.2.0
	heardDate    bool // it has received a reading of another node's expiry clock
	repairs      *routine
	cancelRepair context.CancelFunc
	healer       *heal.Healer // nil unless healAfter is set
	heals        *routine
	witness      witness
	gateway      *gateway
}

// start starts the node from its disk, unless it is running or must stay down.
func (m *machine) start() {
	if m.life != nil || m.now < m.absent {
		return
	}
	if m.weather.steps > 0 && !m.weather.right && m.chance(0.3) { // no clock battery, or set by another system
		m.set([]*watch{m.watch}, 3./4, 20*time.Second)
	}
	l := &life{machine: m, begun: m.now, resumes: m.now}
	l.clock, l.calendar = events.NewSeededClock(m.watch.time, m.Uint64),
		events.NewCalendarWithSleep(m.watch.time, m.watch.sleep)
	l.store = newStore(m.disk, l)
	m.life = l
	law, earlier := m.disk.laws()
	node, err := nodes.New(nodes.Options{Map: law, Earlier: earlier, Name: m.name, Store: l.store, Clock: l.clock,
		Calendar: l.calendar, Cutoffs: m.watch.newCutoffClock(), Describe: l.describe})
	if err != nil {
		panic(err) // the map is wrong
	}
	l.node = node
	l.resumes += probeFor + m.connectTime()
	l.probe()
	r := l.newRepair()
	ctx, cancel := context.WithCancel(context.Background())
	l.repairs, l.cancelRepair = newRoutine(func() { _ = r.Run(ctx) }), cancel
	l.rounds = coordinator.NewProposer(coordinator.ProposerOptions{Node: node, After: l.after, Random: m.Int64N, Peer: l.peer,
		Missed: r.Disagree})
	l.gateway = newGateway(l)
	l.after(l.resumes-m.now, func() {
		var wait time.Duration
		l.begins(func() { wait = l.node.StartExpiryClock() })
		l.resumes = m.now + wait
		l.after(wait, func() {
			l.serves = true
			if l.beat(); m.life != l {
				return
			}
			l.repairs.resume()
			if m.weather.healAfter > 0 {
				l.startHealer()
			}
		})
	})
	m.log(m.name, "starts")
}

// beat sends a heartbeat to all nodes including this one, merges the store, and reschedules itself.
func (l *life) beat() {
	if l.setAsideIfRemoved() {
		return
	}
	l.store.merge()
	b, removals := l.node.Heartbeat(), l.machine.disk.listRemovals()
	l.node.Cutoffs.Tick(events.BeatEvery)
	l.machine.sendClockToClients(b.Clock)
	for _, m := range l.machine.machines {
		hear := func() {
			if other := m.life; other != nil {
				other.do(func() {
					m.disk.saveRemovals(removals...)
					other.hearBeat(b, l.machine)
				})
			}
		}
		if m == l.machine {
			hear()
		} else {
			l.machine.network.carry(l.machine.name, m.name, hear)
		}
	}
	l.after(events.BeatEvery, l.beat)
}

// hearBeat handles a heartbeat, and requests the sender's info if something has changed. It sometimes does so anyway,
// because the sender may be in no map that this node knows.
func (l *life) hearBeat(b events.Beat, from *machine) {
	l.witness.hear(from.name, l.machine.now)
	isNew := l.node.HandleHeartbeat(b, events.PathNATS) || l.machine.chance(0.1)
	if !isNew || from == l.machine {
		return
	}
	l.identify(from)
}

// identify requests and handles another node's info.
func (l *life) identify(from *machine) {
	network, asked := l.machine.network, l.clock.Now()
	network.carry(l.machine.name, from.name, func() {
		if other := from.life; other != nil {
			other.do(func() {
				info := other.node.Info()
				info.HashTags = !l.amongLegacy
				network.carry(from.name, l.machine.name, func() {
					l.do(func() {
						var err error
						l.node.Members().Link(info.Node).Observe(asked, l.clock.Now())
						l.heardDate = l.heardDate || info.Date != 0
						l.begins(func() { err = l.node.HandlePeerInfo(info, events.PathNATS) })
						l.note(err)
					})
				})
			})
		}
	})
}

// probeFor is how long a node on a fast link queries the others before it serves, as in package bus.
const probeFor = 250 * time.Millisecond

func (l *life) probe() {
	if l.machine.now >= l.resumes {
		return
	}
	for _, m := range l.machine.machines {
		if m != l.machine {
			l.identify(m)
		}
	}
	l.after(probeFor/5, l.probe)
}

func (l *life) note(err error) {
	if errors.Is(err, members.ErrOlder) { // a real host sets the data directory aside
		l.machine.lose()
		l.machine.after(0, l.machine.start)
		return
	}
	if err != nil {
		panic(err) // names are unique and maps never conflict
	}
}

// crash kills the node.
func (m *machine) crash() {
	m.log(m.name, "crashes")
	m.life.store.crash()
	m.end()
}

// stop shuts the node down gracefully, and restarts it later. It ignores new requests and completes pending writes.
func (m *machine) stop() {
	l := m.life
	m.log(m.name, "stops")
	l.deaf = true
	l.after(m.about(m.weather.delay), func() {
		l.store.close()
		m.end()
		m.after(m.about(m.weather.down), m.start)
	})
}

// lose kills the node and erases its disk.
func (m *machine) lose() {
	m.crash()
	m.log(m.name, "has lost its disk")
	m.disk = newDisk(false, m.disk.file)
}

func (m *machine) end() {
	m.life.cancelRepair()
	m.life.repairs.stop()
	if m.life.heals != nil {
		m.life.heals.stop()
	}
	m.life.gateway.stop()
	m.life = nil
}

// do runs f in the process: immediately, after it wakes, or never if it has ended.
func (l *life) do(f func()) {
	switch m := l.machine; {
	case m.life != l:
	case m.now < l.asleep:
		m.after(l.asleep-m.now, func() { l.do(f) })
	default:
		f()
		l.gateway.wake()
	}
}

// after is a timer of the node. It runs on the machine's monotonic clock.
func (l *life) after(d time.Duration, f func()) (stop func() bool) {
	watch := l.machine.watch
	due := watch.monotonic() + d
	var cancel func() bool
	var fire func()
	fire = func() {
		if left := due - watch.monotonic(); left > 0 {
			cancel = l.machine.after(left, fire)
			return
		}
		l.do(f)
	}
	cancel = l.machine.after(d, fire)
	return func() bool { return cancel() }
}

// hear handles a request, as the host of a real node does.
func (l *life) hear(op events.Op, message []byte, reply func([]byte)) {
	l.do(func() {
		if l.deaf || !l.serves {
			return
		}
		buffer := bytes.Clone(message)
		reqs, err := events.DecodeRequestsOf(op, buffer)
		if err != nil {
			panic(err) // the simulation sends only well-formed messages
		}
		l.rounds.Do(op, reqs, func(answers []events.Answer) {
			answer := events.AppendAnswers(nil, answers...)
			clear(buffer) // a real host reuses the buffer
			reply(answer)
		})
	})
}
