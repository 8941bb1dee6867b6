//go:build unix

package accidents_test

import (
	"errors"
	"fmt"
	"slices"

	"dht/events"
	"dht/nodes/placement"
)

// keyNames are enough keys for each of three machines to own some at one copy.
var keyNames = []string{"door", "heating", "lamp", "visits", "alarm", "garage", "oven", "window"}

// A value shows how it came about. A put writes a multiple of putUnit. So a value below putUnit was computed from the
// key's absence, by an increment or by a put-if-absent.
const (
	absent       int64 = 0
	createdValue int64 = 500
	putUnit      int64 = 1000
)

// excuse is a reason for which a key may be reported absent or older. The empty excuse permits nothing.
type excuse string

// These losses are the owner's decision.
const (
	// confirmed: every copy was destroyed, and the owner has run dht confirm-loss.
	confirmed excuse = "the loss was confirmed"
	// setBack: no owner has the current value any more, and one has a directory from an earlier moment.
	setBack excuse = "every copy was set back"
	// repaired: the owner has run dht fsck --repair, and the owners that lack the current value are a majority.
	repaired excuse = "damaged records were moved aside"
)

// These are the exceptions, in which dht cannot know that data is lost.
const (
	// allCopiesDestroyed: at several copies, no owner has the current value any more, but some machine has other
	// records. Nodes that start empty refill from it, and need no confirmation. A node that starts without its disk is
	// such a node.
	allCopiesDestroyed excuse = "every one of several copies was destroyed"
	// noRecord: a node starts empty, and its configuration directory is from before its first run. That looks
	// like the first start of a new cluster, which has no other node to consult.
	noRecord excuse = "a machine has no record of its last run"
	// noWitness: at three copies, a node starts with an older directory, and no reachable node remembers a newer one.
	// With a node that has missed a write, it forms a majority that lacks the write.
	noWitness excuse = "a restored node meets no node that remembers more"
	// outdatedMap: a node uses a map from before a join or a change of copies, and has not learned of the current one
	// yet. It serves a restored directory, or an empty one by confirmed or noRecord. This excuses only the replies of
	// that node, and what it acknowledges may be set aside.
	outdatedMap excuse = "a node with an outdated map has met no other"
	// mapSetBack: no data directory has the current map any more, so the cluster returns to an earlier one. Keys of
	// which no owner has the current value are lost without a confirmation, and later members must be invited again.
	mapSetBack excuse = "every copy of the cluster map was set back"
)

// oracle knows which values each key may have. It learns what a loss has destroyed from the data directories, and not
// from what the nodes report.
type oracle struct {
	current *placement.Map // as of the last time that all nodes were on and agreed
	keys    map[string]*key

	// servesAnyStore holds for each machine that may take its directory for the right one under an outdated map.
	servesAnyStore [machines]bool
	// refillsWithoutDisk holds for each machine that has last started without its disk, at several copies.
	refillsWithoutDisk [machines]bool

	strictReads int            // replies that had to have the current value
	excused     map[excuse]int // replies that were absent or older
}

// key is what the oracle knows about one key.
type key struct {
	// values has the last acknowledged value, and those of later writes that may have been applied.
	values []int64
	// mayBeOlder permits any earlier value, and mayBeAbsent also absence and what is computed from it.
	mayBeOlder, mayBeAbsent excuse
	// wasAbsent reports that some earlier value may rightly have been computed from absence.
	wasAbsent bool
	// wasDeleted reports that absence is among the earlier values.
	wasDeleted bool
	// isLostWithMap reports that no data directory has the current value or the current map. A reply under an older map
	// is then excused by [mapSetBack], even before all nodes are on and agree on that map.
	isLostWithMap bool
}

func newOracle() *oracle {
	o := &oracle{keys: map[string]*key{}, excused: map[excuse]int{}}
	for _, name := range keyNames {
		o.keys[name] = &key{values: []int64{absent}}
	}
	return o
}

func (o *oracle) copies() int { return int(o.current.Copies()) }

func (o *oracle) owns(m *machine, key string) bool {
	return slices.Contains(o.current.Owners([]byte(key), nil), o.current.Index(m.name))
}

// holders returns, for each key, how many of its owners have its current value on their disks.
func (o *oracle) holders(members []*machine) map[string]int {
	count := map[string]int{}
	for _, m := range members {
		dir := m.dataDir()
		if m.diskAway && !o.refillsWithoutDisk[m.index] {
			dir = m.unmountedDataDir()
		}
		for name, value := range m.read(dir).values {
			if o.owns(m, name) && slices.Contains(o.keys[name].values, value) {
				count[name]++
			}
		}
	}
	return count
}

// noteLoss is called when the data directory of m has been deleted or replaced.
func (o *oracle) noteLoss(m *machine, members []*machine) {
	left := m.read(m.dataDir())
	o.servesAnyStore[m.index] = left.isStore
	o.excuseLostKeys(m, members, left)

	if !slices.ContainsFunc(members, o.hasCurrentMap) {
		holders := o.holders(members)
		for name, k := range o.keys {
			k.isLostWithMap = holders[name] == 0
		}
	}
}

// hasCurrentMap reports whether a data directory of m has the current map, even if its disk is away.
func (o *oracle) hasCurrentMap(m *machine) bool {
	return m.read(m.dataDir()).mapID == o.current.ID() || m.read(m.unmountedDataDir()).mapID == o.current.ID()
}

// excuseLostKeys excuses the keys of m whose current value no owner has. left is what m has now.
func (o *oracle) excuseLostKeys(m *machine, members []*machine, left contents) {
	holders := o.holders(members)
	for name, k := range o.keys {
		if !o.owns(m, name) || holders[name] > 0 {
			continue
		}

		_, hasOlder := left.values[name]
		switch {
		case o.copies() > 1 && !left.hasRecords: // see excuseRefills
		case o.copies() > 1, left.isStore && !hasOlder: // a directory may be from before the key moved to it
			k.mayBeAbsent = setBack
		case left.isStore:
			k.mayBeOlder = setBack
		}
	}
}

// excuseRefills applies [allCopiesDestroyed]. A machine without a record of its last run counts like one with records,
// because it serves whatever it has. So does one that has just set its directory aside, because it takes the records
// from there that no owner has.
func (o *oracle) excuseRefills(members []*machine) {
	isSource := func(m *machine) bool {
		return m.index != leaf && (m.read(m.dataDir()).hasRecords || !m.hasRecord || m.hasJustSetDataAside())
	}
	if o.copies() > 1 && slices.ContainsFunc(members, isSource) {
		o.permitAbsenceOfLostKeys(members, allCopiesDestroyed)
	}
}

// permitAbsenceOfLostKeys gives up the keys whose current value no owner has.
func (o *oracle) permitAbsenceOfLostKeys(members []*machine, why excuse) {
	holders := o.holders(members)
	for name, k := range o.keys {
		if holders[name] == 0 {
			k.mayBeAbsent = why
		}
	}
}

// noteStart is called before the node of m starts. remembered is the newest version that a reachable node remembers of
// it.
func (o *oracle) noteStart(m *machine, members []*machine, remembered events.Version) {
	o.refillsWithoutDisk[m.index] = m.diskAway && o.copies() > 1
	if slices.ContainsFunc(members, (*machine).lacksData) {
		o.excuseRefills(members)
	}
	if !m.lacksData() {
		return
	}

	found := m.read(m.dataDir())
	if o.refillsWithoutDisk[m.index] {
		o.excuseLostKeys(m, members, found)
	}

	if !found.isStore && !m.hasRecord {
		o.servesAnyStore[m.index] = true
		o.permitAbsence(m, noRecord)
	}

	if found.isStore && o.copies() == 3 && remembered.Compare(found.newest) <= 0 {
		holders := o.holders(members)
		for name, k := range o.keys {
			if holders[name] < 2 && !slices.Contains(k.values, found.values[name]) {
				k.mayBeOlder = noWitness
			}
		}
	}
}

// noteConfirmation is called before the owner confirms that the data of m is lost.
func (o *oracle) noteConfirmation(m *machine, members []*machine) {
	o.servesAnyStore[m.index] = true
	o.permitAbsence(m, confirmed)
	if o.copies() > 1 {
		o.permitAbsenceOfLostKeys(members, confirmed)
	}
}

// permitAbsence gives up the keys of which m has the only copy. It never gives up the copies of others.
func (o *oracle) permitAbsence(m *machine, why excuse) {
	for name, k := range o.keys {
		if o.copies() == 1 && o.owns(m, name) {
			k.mayBeAbsent = why
		}
	}
}

// noteRepair is called when dht fsck --repair has run on m. The copies of nodes that are still damaged do not count,
// because the owner is going to repair or discard them.
func (o *oracle) noteRepair(m *machine, members []*machine) {
	holders := o.holders(slices.DeleteFunc(slices.Clone(members), func(m *machine) bool { return m.isDamaged }))
	for name, k := range o.keys {
		if o.owns(m, name) && o.copies()-holders[name] >= o.current.Majority() {
			k.mayBeAbsent = repaired
		}
	}
}

// noteMap is called when all nodes are on, and use the map m. It reports whether m is older than the last such map.
func (o *oracle) noteMap(m *placement.Map, members []*machine) (isOlder bool) {
	isOlder = o.current != nil && m.Epoch() < o.current.Epoch()
	if isOlder {
		o.permitAbsenceOfLostKeys(members, mapSetBack)
	}
	o.current = m
	return isOlder
}

// noteRecovery is called when all nodes serve under the current map again.
func (o *oracle) noteRecovery() { o.servesAnyStore = [machines]bool{} }

// isApart reports whether [outdatedMap] applies to a reply.
func (o *oracle) isApart(r reply) bool {
	return r.epoch < o.current.Epoch() && o.servesAnyStore[r.via.index]
}

// permits reports whether the cluster may hold value for the key, and by which excuse if it is not the current value.
func (k *key) permits(value int64) (excuse, bool) {
	switch {
	case slices.Contains(k.values, value):
		return "", true
	case k.mayBeAbsent != "":
		return k.mayBeAbsent, true
	case value >= putUnit, value != absent && k.wasAbsent, k.wasDeleted:
		return k.mayBeOlder, k.mayBeOlder != ""
	}
	return "", false
}

// judgeRead returns an error if a node must not have reported the value of r.
func (o *oracle) judgeRead(r reply) error {
	k := o.keys[r.key]
	why, ok := k.permits(r.value)
	if !ok && o.isApart(r) {
		why, ok = outdatedMap, true
	}
	if !ok && k.isLostWithMap && r.epoch < o.current.Epoch() {
		why, ok = mapSetBack, true
	}

	switch {
	case why != "":
		o.excused[why]++
	case ok && k.mayBeAbsent == "" && k.mayBeOlder == "":
		o.strictReads++
	case ok:
	case r.value == absent:
		return fmt.Errorf("%s reports %s absent, want one of %v", r.via.name, r.key, k.values)
	case r.value < putUnit:
		return fmt.Errorf("%s reports %s = %d, which was computed from its absence, want one of %v",
			r.via.name, r.key, r.value, k.values)
	default:
		return fmt.Errorf("%s reports the older value %s = %d, want one of %v", r.via.name, r.key, r.value, k.values)
	}
	return nil
}

// judgeWrite records a write. It returns an error if the write shows that the node has read a wrong value.
func (o *oracle) judgeWrite(how kind, r reply) error {
	k := o.keys[r.key]
	k.wasAbsent = k.wasAbsent || k.mayBeAbsent != ""
	k.wasDeleted = k.wasDeleted || how == deleteKeys
	if r.err != nil {
		k.noteFailedWrite(how, r)
		return nil
	}

	if how == increment || how == putIfAbsent {
		read := r
		read.value = absent
		if how == increment {
			read.value = r.value - 1
		}
		if err := o.judgeRead(read); err != nil {
			return fmt.Errorf("%s: %w", how, err)
		}
	}

	if !o.isApart(r) {
		*k = key{values: []int64{r.value}, wasAbsent: k.wasAbsent, wasDeleted: k.wasDeleted}
	} else if r.value >= putUnit || how == deleteKeys {
		// The write may reach the cluster or be set aside. One that was computed from absence must not reach it.
		k.values = append(k.values, r.value)
	}
	return nil
}

// noteFailedWrite adds the values that a write may have stored although it was not acknowledged.
func (k *key) noteFailedWrite(how kind, r reply) {
	// These two errors promise that the write has no effect.
	if errors.Is(r.err, events.ErrBusy) || errors.Is(r.err, events.ErrOwnerOffline) {
		return
	}

	switch how {
	case put, deleteKeys:
		k.values = append(k.values, r.value)
	case putIfAbsent:
		if slices.Contains(k.values, absent) {
			k.values = append(k.values, r.value)
		}
	case increment:
		for _, value := range k.values {
			if !slices.Contains(k.values, value+1) {
				k.values = append(k.values, value+1)
			}
		}
	}
}
