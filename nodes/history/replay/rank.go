package replay

import (
	"cmp"
	"slices"
	"strings"
)

// This file chooses the operations for the short list of likely mistakes. The newest ones would not do: an
// application's rare writes, and the user's own undos, would soon push a mistake off the list. So each [Operation] gets
// a tier, and the list is filled from the best tier down.

// MaxMistakes is the length of a list of likely mistakes, so that one digit selects an entry.
const MaxMistakes = 9

// tier is how much an operation deserves a row in the list of mistakes. Lower tiers are chosen first.
type tier int

const (
	tierFirst      tier = iota // a likely command, or the newest likely operation of its kind in a folder
	tierSecond                 // another likely one, or a harmless one
	tierUnlikely               // see [Operation.Likely]
	tierSuperseded             // see [Operation.Superseded]
)

// rank decides whether an operation gets a row in the list. Operations are chosen by tier, and then by turn.
type rank struct {
	tier  tier
	turn  int // how many newer operations have the same kind and tier
	index int // of the operation
}

// likelyMistakes chooses up to MaxMistakes operations, and keeps their order. It also returns the worst tier among
// them. Within a tier the kinds of operations take turns, so that a program's occasional writes leave room for a
// person's mistakes. Operations have the same kind if they agree in login, in command, and in being a bulk delete.
func likelyMistakes(operations []Operation, routine routinePlaces) (chosen []Operation, worst tier) {
	ranks := rankOperations(operations)
	slices.SortStableFunc(ranks, func(a, b rank) int { return cmp.Or(cmp.Compare(a.tier, b.tier), a.turn-b.turn) })
	ranks = ranks[:min(len(ranks), MaxMistakes)]

	slices.SortFunc(ranks, func(a, b rank) int { return a.index - b.index })
	for _, r := range ranks {
		chosen = append(chosen, withPrefixIfExact(operations[r.index], operations, routine))
		worst = max(worst, r.tier)
	}
	return chosen, worst
}

// rankOperations returns the rank of each operation. operations must have the newest first. The newest operation is in
// tierFirst even if it is unlikely or harmless, but not if it is superseded.
func rankOperations(operations []Operation) (ranks []rank) {
	type kind struct {
		login, command string
		bulkDelete     bool
	}
	type kindInFolder struct {
		kind
		folder string
	}
	type kindInTier struct {
		kind
		tier tier
	}

	hasFirst := map[kindInFolder]bool{} // a newer operation is in tierFirst
	turns := map[kindInTier]int{}
	for i, op := range operations {
		k := kind{op.Author.Login(), op.Author.Command(), op.Count > 1 && op.Bursts[0].Action == Deleted}
		inFolder := kindInFolder{k, topFolder(op.Prefix)}
		isNewest := i == 0
		isRepeat := k.command == "" && hasFirst[inFolder]

		level := tierFirst
		switch {
		case op.Superseded:
			level = tierSuperseded
		case !isNewest && !op.Likely:
			level = tierUnlikely
		case isRepeat || (!isNewest && op.isHarmless()):
			level = tierSecond
		default:
			hasFirst[inFolder] = true
		}

		ranks = append(ranks, rank{tier: level, turn: turns[kindInTier{k, level}], index: i})
		turns[kindInTier{k, level}]++
	}
	return ranks
}

// isHarmless reports whether op is an undo, or a connection's creation of keys, as at a person's first login.
func (op *Operation) isHarmless() bool {
	if op.Author.Command() != "" {
		return isUndo(op.Author)
	}
	replaces := func(b Burst) bool { return b.Action != Created }
	return op.Author != "" && !slices.ContainsFunc(op.Bursts, replaces)
}

// withPrefixIfExact leaves out a long list of keys if the operation's prefix can take its place. The operation of a
// command always keeps its list, so that its undo reads no other keys.
func withPrefixIfExact(op Operation, all []Operation, routine routinePlaces) Operation {
	if op.Count > maxNamedKeys && op.Author.Command() == "" && hasPrefixToItself(op, all, routine) {
		op.Keys = nil
	}
	return op
}

// hasPrefixToItself reports whether a restore of an operation's prefix would revert nothing else.
func hasPrefixToItself(op Operation, all []Operation, routine routinePlaces) bool {
	intersects := func(prefix string) bool {
		return strings.HasPrefix(prefix, op.Prefix) || strings.HasPrefix(op.Prefix, prefix)
	}
	for p := range routine {
		if intersects(p.prefix) {
			return false
		}
	}

	// Count the operations that overlap op both in time and in their prefixes. The state that a restore brings back
	// may lack the writes of the last [history.Precision], so an operation that ended then overlaps too.
	concurrent := 0 // including op
	for _, other := range all {
		if other.End+precision > op.RestoreTo && other.RestoreTo < op.End && intersects(other.Prefix) {
			concurrent++
		}
	}
	return concurrent == 1
}
