package replay

import (
	"cmp"
	"maps"
	"slices"
	"strings"
)

// maxMistakes is the length of a list of likely mistakes, so that one digit selects an entry.
const maxMistakes = 9

// Operation is the bursts that one command seems to have caused. None is steady, and no two share a key.
type Operation struct {
	Bursts []Burst // the newest first

	Count      int      // of distinct keys
	Prefix     string   // of all keys; the key itself if there is only one
	Keys       []string // all keys in order, or nil if there are many and Prefix selects no other change of that time
	RestoreTo  int64    // a time whose state has none of the changes
	End        int64    // by when all changes were stored
	Superseded bool     // later operations have written all of its keys

	likely bool // to be a mistake
}

// routineFolders is the set of prefixes under which steady bursts were seen.
type routineFolders map[string]bool

func (r routineFolders) add(bursts []Burst) {
	for _, b := range bursts {
		if b.Steady {
			r[b.Prefix] = true
		}
	}
}

// contains reports whether a key or one of its folders is in the set.
func (r routineFolders) contains(key string) bool {
	for i := range len(key) {
		if r[key[:i+1]] {
			return true
		}
	}
	return r[""] && folder(key, 0) == ""
}

// findOperations joins the bursts that are not steady into operations, the newest first.
func findOperations(bursts []Burst, routine routineFolders) (operations []Operation) {
	occasional := slices.DeleteFunc(slices.Clone(bursts), func(b Burst) bool { return b.Steady })
	writtenLater := map[string]bool{}
	for len(occasional) > 0 {
		var parts []Burst
		parts, occasional = takeOperation(occasional, routine)
		op := newOperation(parts)

		op.Superseded = true
		for _, key := range op.Keys {
			op.Superseded = op.Superseded && writtenLater[key]
			writtenLater[key] = true
		}

		// The creation of a single key is rarely a mistake, and a delete undoes it.
		createsOne := op.Count == 1 && parts[0].Action == Created
		op.likely = !op.Superseded && !createsOne && !routine.explains(parts[0])
		operations = append(operations, op)
	}
	return operations
}

// explains reports whether a burst may be a stray part of routine work, like the counter of a rarely visited page.
func (r routineFolders) explains(b Burst) bool {
	return b.Action != Deleted && b.Count <= maxNamedKeys && r.contains(b.Prefix)
}

// takeOperation removes the first burst from a list, together with those of the same command.
func takeOperation(bursts []Burst, routine routineFolders) (parts, rest []Burst) {
	keys := map[string]bool{}
	isTaken := func(c *change) bool { return keys[c.key] }
	take := func(i int) {
		parts = append(parts, bursts[i])
		for _, c := range bursts[i].changes {
			keys[c.key] = true
		}
		copy(bursts[1:], bursts[:i])
		bursts = bursts[1:]
	}

	take(0)
	for n := 0; n < len(parts); n++ {
		part := parts[n]
		for i := 0; i < len(bursts) && bursts[i].Latest >= part.Earliest; {
			b := bursts[i]
			related := isSameCommand(part, b) && routine.explains(part) == routine.explains(b)
			if related && !slices.ContainsFunc(b.changes, isTaken) {
				take(i)
			} else {
				i++
			}
		}
	}
	sortBursts(parts)
	return parts, bursts
}

// isSameCommand reports whether two bursts happened together, in one folder or to the same effect. Marks are a second
// apart, so it compares the times in the versions, which are finer.
func isSameCommand(a, b Burst) bool {
	const maxGap = second / 4
	gap := max(a.written.Earliest-b.written.Latest, b.written.Earliest-a.written.Latest)
	if gap > maxGap || a.Expiring != b.Expiring {
		return false
	}
	return (a.Action == Deleted) == (b.Action == Deleted) || folder(a.Prefix, 0) == folder(b.Prefix, 0)
}

func newOperation(parts []Burst) Operation {
	var changes []*change
	for _, b := range parts {
		changes = append(changes, b.changes...)
	}
	sortByTime(changes)

	whole := newBurst(changes)
	return Operation{
		Bursts:    parts,
		Count:     whole.Count,
		Prefix:    whole.Prefix,
		Keys:      slices.Sorted(maps.Keys(groupBy(changes, func(c *change) string { return c.key }))),
		RestoreTo: whole.RestoreTo,
		End:       whole.Latest,
	}
}

// likelyMistakes chooses up to maxMistakes operations, and keeps their order. It prefers the newest delete of several
// keys, and then the newest likely operations.
func likelyMistakes(operations []Operation, routine routineFolders) (chosen []Operation) {
	bulkDelete := slices.IndexFunc(operations, func(op Operation) bool {
		return op.likely && op.Count > 1 && op.Bursts[0].Action == Deleted
	})
	var likely, others []int
	for i, op := range operations {
		switch {
		case i == bulkDelete:
			likely = slices.Insert(likely, 0, i)
		case op.likely, i == 0:
			likely = append(likely, i)
		default:
			others = append(others, i)
		}
	}

	ranked := append(likely, others...)[:min(len(operations), maxMistakes)]
	slices.Sort(ranked)
	for _, i := range ranked {
		op := operations[i]
		if op.Count > maxNamedKeys && hasPrefixToItself(op, operations, routine) {
			op.Keys = nil
		}
		chosen = append(chosen, op)
	}
	return chosen
}

// hasPrefixToItself reports whether a restore of an operation's prefix would revert nothing else.
func hasPrefixToItself(op Operation, all []Operation, routine routineFolders) bool {
	intersects := func(prefix string) bool {
		return strings.HasPrefix(prefix, op.Prefix) || strings.HasPrefix(op.Prefix, prefix)
	}
	for prefix := range routine {
		if intersects(prefix) {
			return false
		}
	}

	concurrent := 0 // including op
	for _, other := range all {
		if other.End+precision > op.RestoreTo && other.RestoreTo < op.End && intersects(other.Prefix) {
			concurrent++
		}
	}
	return concurrent == 1
}

// sortBursts puts the newest first.
func sortBursts(bursts []Burst) {
	slices.SortFunc(bursts, func(a, b Burst) int {
		return cmp.Or(cmp.Compare(b.Latest, a.Latest), cmp.Compare(b.Earliest, a.Earliest),
			cmp.Compare(a.Prefix, b.Prefix), cmp.Compare(b.Action, a.Action))
	})
}
