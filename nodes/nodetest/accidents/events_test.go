//go:build unix

package accidents_test

import (
	"fmt"
	"math/rand/v2"
	"slices"
)

// The machines of a household. The first one runs dht init, and the others join in the order of their names.
const (
	first    = 0
	leaf     = 3 // stores no keys
	machines = 4
)

var names = [machines]string{"a", "b", "c", "leaf"}

// kind is what happens in an event.
type kind string

const (
	create       kind = "create the cluster"
	join         kind = "join"
	setCopies    kind = "change the copies"
	put          kind = "put"
	increment    kind = "increment"
	putIfAbsent  kind = "put if absent"
	deleteKeys   kind = "delete the keys"
	stop         kind = "stop"
	crash        kind = "crash"
	start        kind = "start"
	pause        kind = "become unreachable"
	resume       kind = "become reachable"
	removeDisk   kind = "lose the disk"
	returnDisk   kind = "get the disk back"
	deleteData   kind = "delete the data directory"
	backUp       kind = "back up"
	restoreData  kind = "restore the data directory"
	restoreHome  kind = "restore the configuration directory"
	changeByte   kind = "change a byte of the journal"
	removeFile   kind = "remove a file of the journal"
	drain        kind = "drain"
	testMargin   kind = "crash if any one node may fail"
	followAdvice kind = "follow the advice"
	recoverAll   kind = "turn everything on, and follow the advice"
)

// event is one step in the life of a household.
type event struct {
	kind    kind
	machine int

	copies       int  // join, setCopies: the number of copies afterwards
	backup       int  // restoreData, restoreHome: which of the machine's backups, counted from 0
	hasDisk      bool // create, join: the machine keeps its data on a separate disk
	namesData    bool // start: with --data
	checksStatus bool // start: the owner follows the advice at once, before any key is read
	noMountPoint bool // removeDisk: the mount point disappears too
	editsFile    bool // setCopies: in the cluster file of the first machine, and not in a copy of it

	percent       int   // changeByte, removeFile: how far into the journal
	fault         fault // drain: what happens once the change is decided
	receiverIsOff bool  // drain: one of the two other machines is off from the start
}

func (e event) String() string {
	if e.kind == recoverAll {
		return string(e.kind)
	}

	text := fmt.Sprintf("%s: %s", names[e.machine], e.kind)
	for _, detail := range []struct {
		applies bool
		text    string
	}{
		{e.copies > 0, fmt.Sprint("copies = ", e.copies)},
		{e.kind == restoreData || e.kind == restoreHome, fmt.Sprint("from backup ", e.backup)},
		{e.hasDisk, "with a separate disk"},
		{e.namesData, "with --data"},
		{e.checksStatus, "and follow the advice at once"},
		{e.noMountPoint, "and its mount point"},
		{e.editsFile, "in the cluster file"},
		{e.kind == changeByte, fmt.Sprintf("at %d %%", e.percent)},
		{e.receiverIsOff, "with another machine off"},
		{e.fault != noFault, "while " + string(e.fault)},
	} {
		if detail.applies {
			text += ", " + detail.text
		}
	}
	return text
}

// plan draws events. It tracks just enough of their effects to draw only those that are possible.
type plan struct {
	random   *rand.Rand
	events   []event
	machines [machines]plannedMachine
	copies   int
	isCalm   bool // nothing has gone wrong since all nodes last served

	// hasPowerCuts selects a household with several copies, in which all machines may boot without their data at once,
	// and keys are also deleted.
	hasPowerCuts bool
}

type plannedMachine struct {
	isMember, hasDisk         bool
	isOff, isPaused, diskAway bool
	isHarmed                  bool // its files have changed since it stopped
	lacksFile                 bool // a file of its journal was removed since all nodes last served
	backups                   int
}

// choice is a possible next step, and its relative probability.
type choice struct {
	weight int
	add    func()
}

// draw returns the events of a seed. A cluster grows, suffers accidents, and recovers. The last digit of the seed
// selects the kind of accidents.
//
// A change to this function or to the weights changes the events of every seed; see [knownSeeds].
func draw(seed uint64) []event {
	p := &plan{random: rand.New(rand.NewPCG(seed, 0)), copies: 1, isCalm: true, hasPowerCuts: seed%3 == 1}
	p.addMachine(create, first)
	for range p.random.IntN(5) {
		p.choose(p.growth())
	}

	switch seed % 10 {
	case 2, 7:
		p.drains()
	case 3, 4:
		p.damages()
	default:
		p.losses()
	}

	if p.copies == 3 { // with fewer, no verdict says that any node may fail
		p.add(event{kind: testMargin, machine: p.random.IntN(leaf)})
	}
	return p.events
}

// losses lets machines lose their disks and directories, or get older ones back.
func (p *plan) losses() {
	steps := 16
	if p.hasPowerCuts {
		for p.copies == 1 {
			p.choose(p.growth())
		}
		steps = 8 // a power cut is many events
	}

	for range steps {
		p.choose(p.accidents())
	}
	p.recoverAll()
}

func (p *plan) add(e event) { p.events = append(p.events, e) }

func (p *plan) oneIn(n int) bool { return p.random.IntN(n) == 0 }

func (p *plan) choose(choices []choice) {
	total := 0
	for _, c := range choices {
		total += c.weight
	}

	n := p.random.IntN(total)
	for _, c := range choices {
		if n < c.weight {
			c.add()
			return
		}
		n -= c.weight
	}
}

// when returns weight if a step is possible, and otherwise 0.
func when(possible bool, weight int) int {
	if possible {
		return weight
	}
	return 0
}

// storing returns how many members store keys.
func (p *plan) storing() int {
	return slices.IndexFunc(append(p.machines[:leaf:leaf], plannedMachine{}),
		func(m plannedMachine) bool { return !m.isMember })
}

// growth returns the steps that an owner takes on purpose.
func (p *plan) growth() []choice {
	next := p.storing()
	return []choice{
		{when(next < leaf, 8), func() { p.addMachine(join, next) }},
		{when(!p.machines[leaf].isMember, 2), func() { p.addMachine(join, leaf) }},
		{when(next > 1, 4), p.setCopies},
		{2, func() { p.backUp(p.random.IntN(next)) }},
	}
}

// accidents returns the possible steps. Their weights favor chains: a machine that is off is likely to be harmed, and
// one that was harmed is likely to start, often while the others are still off.
func (p *plan) accidents() []choice {
	all := []choice{
		{1, func() { p.choose(p.growth()) }},
		{when(!p.isCalm, 1), p.recoverAll},
		{when(p.isCalm, 12) + 1, p.stopAll},
		{when(p.isCalm && p.hasPowerCuts, 30), p.powerCut},
	}
	justStarted := p.events[len(p.events)-1].kind == start

	for i := range p.machines {
		switch m := &p.machines[i]; {
		case !m.isMember:
		case m.isOff:
			all = append(all, p.whileOff(i)...)
		case m.isPaused:
			all = append(all, choice{3, func() { p.setPaused(resume, i) }})
		default:
			all = append(all, []choice{
				{3 + when(justStarted, 20), func() { p.write(i) }},
				{3, func() { p.stop(i) }},
				{1, func() { p.setPaused(pause, i) }},
				{when(!m.diskAway, 1), func() { p.backUp(i) }},
				{when(m.diskAway, 5), func() { p.returnDisk(i) }},
				{when(!p.isCalm, 2), func() { p.add(event{kind: followAdvice, machine: i}) }},
			}...)
		}
	}
	return all
}

// whileOff returns what can happen to a machine that is off.
func (p *plan) whileOff(i int) []choice {
	m := &p.machines[i]
	anyHarmed := slices.ContainsFunc(p.machines[:], func(m plannedMachine) bool { return m.isHarmed })
	harm := func(weight int, events ...event) choice {
		// Most accidents befall one machine at a time, and a leaf has little to lose.
		return choice{weight * (1 + when(!anyHarmed && i != leaf, 2)), func() {
			for _, e := range events {
				e.machine = i
				p.add(e)
				m.diskAway = m.diskAway || e.kind == removeDisk
			}
			m.isHarmed = true
		}}
	}

	backup := p.random.IntN(m.backups)
	data := event{kind: restoreData, backup: backup}
	home := event{kind: restoreHome, backup: backup}
	return []choice{
		{4 + when(m.isHarmed, 24), func() { p.start(i) }},
		{when(m.diskAway, 3), func() { p.returnDisk(i) }},
		harm(when(m.hasDisk && !m.diskAway, 3), event{kind: removeDisk, noMountPoint: p.oneIn(2)}),
		harm(when(!m.diskAway, 2), event{kind: deleteData}),
		harm(when(!m.diskAway, 1), data),
		harm(when(!m.diskAway, 1), home, data),
		harm(when(!m.diskAway, 1), home, event{kind: deleteData}),
		harm(when(p.oneIn(2), 1), home),
	}
}

// addMachine adds a machine, and its first backup. The first machine has one more, from before its first run.
func (p *plan) addMachine(how kind, i int) {
	p.recoverAll()
	e := event{kind: how, machine: i, hasDisk: i != leaf && p.oneIn(2)}
	if how == join && i != leaf && p.oneIn(2) {
		p.copies = i + 1
		e.copies = p.copies
	}
	if how == join && i != leaf && p.copies == i { // the invitation would add a copy
		e.copies = p.copies
	}
	p.add(e)

	p.machines[i] = plannedMachine{isMember: true, hasDisk: e.hasDisk, backups: when(how == create, 1)}
	p.backUp(i)
}

func (p *plan) setCopies() {
	p.recoverAll()
	p.copies = 1 + (p.copies+p.random.IntN(p.storing()-1))%p.storing() // any other number
	p.add(event{kind: setCopies, copies: p.copies, editsFile: p.oneIn(2)})
}

// backUp adds a backup, and a write that makes it outdated.
func (p *plan) backUp(i int) {
	p.add(event{kind: backUp, machine: i})
	p.machines[i].backups++
	if !p.machines[i].isOff && !p.machines[i].isPaused {
		p.write(i)
	}
}

func (p *plan) write(i int) {
	kinds := []kind{put, increment, increment, putIfAbsent}
	if p.hasPowerCuts {
		kinds = append(kinds, deleteKeys, deleteKeys)
	}
	p.add(event{kind: kinds[p.random.IntN(len(kinds))], machine: i})
}

func (p *plan) stop(i int) {
	how := stop
	if p.machines[i].isPaused || p.oneIn(4) {
		how = crash
	}
	p.add(event{kind: how, machine: i})
	p.machines[i].isOff = true
	p.machines[i].isPaused = false
	p.isCalm = false
}

func (p *plan) stopAll() {
	for _, i := range p.random.Perm(machines) {
		if p.machines[i].isMember && !p.machines[i].isOff {
			p.stop(i)
		}
	}
}

// powerCut stops all machines. Those that store keys then boot one by one, most of them without their data.
func (p *plan) powerCut() {
	p.stopAll()
	for _, i := range p.random.Perm(p.storing()) {
		switch m := &p.machines[i]; {
		case p.oneIn(5):
		case m.hasDisk:
			p.add(event{kind: removeDisk, machine: i, noMountPoint: p.oneIn(2)})
			m.diskAway = true
		default:
			p.add(event{kind: deleteData, machine: i})
		}
		p.start(i)
	}
	p.write(first)
}

func (p *plan) start(i int) {
	m := &p.machines[i]
	p.add(event{kind: start, machine: i, namesData: m.hasDisk && p.oneIn(3), checksStatus: p.oneIn(2)})
	m.isOff = false
	m.isHarmed = false
}

func (p *plan) setPaused(how kind, i int) {
	p.add(event{kind: how, machine: i})
	p.machines[i].isPaused = how == pause
	p.isCalm = false
}

func (p *plan) returnDisk(i int) {
	p.add(event{kind: returnDisk, machine: i})
	p.machines[i].diskAway = false
}

func (p *plan) recoverAll() {
	if p.isCalm {
		return
	}

	p.add(event{kind: recoverAll})
	for i, m := range p.machines {
		p.machines[i] = plannedMachine{isMember: m.isMember, hasDisk: m.hasDisk, backups: m.backups}
	}
	p.isCalm = true
}
