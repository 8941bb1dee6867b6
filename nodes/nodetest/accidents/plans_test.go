//go:build unix

package accidents_test

import "slices"

// This file draws the households in which a machine is drained, and those in which files are damaged. They lose no data
// in other ways, so the oracle has few excuses for them.

// drains lets a cluster grow, and then removes machines until one is left, or the owner is content.
func (p *plan) drains() {
	for p.storing() < 2 || p.storing() < leaf && !p.oneIn(4) {
		p.addMachine(join, p.storing())
	}

	remaining := p.random.Perm(p.storing())
	for len(remaining) > 1 {
		if p.copies == len(remaining) { // as many nodes must remain as there are copies
			p.copies = 1 + p.random.IntN(len(remaining)-1)
			p.add(event{kind: setCopies, copies: p.copies})
		}
		p.write(remaining[0])
		p.drain(remaining[0], len(remaining))

		remaining = remaining[1:]
		p.write(remaining[0])
		if !p.machines[first].isMember || p.oneIn(2) { // only the first machine changes the copies
			return
		}
	}
}

// drain removes machine i from a cluster in which storing machines store keys.
func (p *plan) drain(i, storing int) {
	faults := []fault{
		noFault, othersPause, othersPause, othersCrash, othersCrash, leaverPauses, leaverCrashes, everybodyCrashes,
	}
	if p.machines[i].hasDisk {
		faults = append(faults, leaverLosesDisk, leaverLosesDisk, leaverLosesDisk)
	}

	e := event{kind: drain, machine: i, fault: faults[p.random.IntN(len(faults))]}
	e.receiverIsOff = storing == 3 && e.fault != noFault && !p.oneIn(4) // a change needs a majority
	p.add(e)
	p.machines[i].isMember = false
}

// damages lets a cluster grow, and damages journals between outages that make some copies lag behind.
func (p *plan) damages() {
	if p.oneIn(2) { // only three copies can do without one
		for p.copies < 3 {
			p.choose(p.growth())
		}
	}

	p.damage(p.random.IntN(p.storing()))
	for range 6 {
		p.choose(p.outages())
	}
	p.recoverAll()
}

// outages returns the possible steps in a household with damaged files.
func (p *plan) outages() []choice {
	all := []choice{{when(!p.isCalm, 3), p.recoverAll}}
	for i, m := range p.machines {
		switch {
		case !m.isMember:
		case m.isOff:
			all = append(all, choice{6, func() { p.start(i) }})
		case m.isPaused:
			all = append(all, choice{6, func() { p.setPaused(resume, i) }})
		default:
			all = append(all, []choice{
				{3, func() { p.write(i) }},
				{1, func() { p.stop(i) }},
				{1, func() { p.setPaused(pause, i) }},
				{when(i != leaf, 1), func() { p.damage(i) }},
				{when(p.copies == 3, 2), func() { p.add(event{kind: testMargin, machine: i}) }},
			}...)
		}
	}
	return all
}

// damage stops the running node of machine i, damages its journal, and starts it. At three copies, another owner often
// misses a write first, so that only one intact copy has it.
func (p *plan) damage(i int) {
	behind := (i + 1 + p.random.IntN(2)) % leaf
	lags := p.copies == 3 && p.isCalm && !p.oneIn(3)
	if lags {
		p.stop(behind)
		p.write(i)
	}

	// So small a journal is one file. To remove it from several machines is to lose all copies, which losses draws.
	anyLacksFile := slices.ContainsFunc(p.machines[:], func(m plannedMachine) bool { return m.lacksFile })
	how := changeByte
	if p.oneIn(3) && !anyLacksFile {
		how = removeFile
		p.machines[i].lacksFile = true
	}
	p.add(event{kind: stop, machine: i})
	p.add(event{kind: how, machine: i, percent: p.random.IntN(100)})
	p.start(i)
	p.isCalm = false

	if lags {
		p.start(behind)
	}
}
