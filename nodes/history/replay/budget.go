package replay

import (
	"bytes"
	"cmp"
	"math"
	"slices"
	"sync"

	"dht/nodes/history"
)

// budget bounds the memory for the lines of a list of changes. The lines come from backward scans of the nodes'
// histories, the newest first. A nil budget keeps all lines.
//
// Lines are kept in two phases:
//
//   - Until a third of the limit is used, every line is kept.
//   - After that, only a sample of each crowd is kept, and the other lines are counted. A crowd is the lines of one
//     kind and author between two marks, the notes by which a node dates its history. A scan thus reaches the start of
//     a bulk operation that would not fit in memory.
//
// The count of a sampled operation is an estimate. Unless it is a command, its undo may miss a rare action, such as a
// few creations among many changes.
//
// Once a line of a key has been kept, all older lines of that key are kept too, because they tell which values the
// key's changes have replaced. That includes the key's line in the baseline, which is the journal from before the
// scanned period.
type budget struct {
	limit  int64
	copies int // of each key

	mu       sync.Mutex
	used     int64
	reserved int64           // the expected cost of the keys of the first third, on all their nodes
	sampled  map[string]bool // has all keys that were kept; true for those after the first third
	lines    map[writeID]int // how many lines of all nodes a write of a sampled key stands for
}

// writeID identifies a write in both its lines and its change.
type writeID struct {
	key     string
	written int64
}

// newBudget returns nil for a limit of 0.
func newBudget(limit int64, copies int) *budget {
	if limit == 0 {
		return nil
	}
	return &budget{limit: limit, copies: copies, sampled: map[string]bool{}, lines: map[writeID]int{}}
}

// spent reports whether the scans must stop.
func (b *budget) spent() bool {
	if b == nil {
		return false
	}

	b.mu.Lock()
	defer b.mu.Unlock()
	return b.used >= b.limit
}

// admit returns the lines of a page that the list keeps, in any order.
func (b *budget) admit(page []history.Line) (kept []history.Line) {
	if b == nil {
		return page
	}

	b.mu.Lock()
	defer b.mu.Unlock()
	keep := func(l history.Line, standsFor int) {
		b.charge(&l, standsFor)
		kept = append(kept, l)
	}

	var surplus []history.Line
	for _, l := range page {
		_, known := b.sampled[string(l.Key)]
		switch {
		case known:
			keep(l, 1)
		// The first phase lasts until a third of the limit is used, or is reserved for the copies of the kept lines
		// that other nodes will send.
		case max(b.used, b.reserved) < b.limit/3:
			// The key's other owners will send their copies of the line too.
			b.reserved += cost(&l) * int64(b.copies)
			b.sampled[string(l.Key)] = false
			keep(l, 1)
		default:
			surplus = append(surplus, l)
		}
	}

	// These are the lines of new keys in the second phase. splitCrowds groups them into runs of similar keys.
	for _, run := range splitCrowds(surplus) {
		// Keep only the first and the last line of the run. The keys are sorted, so these two have the common prefix of
		// all. The first line stands for itself and for the lines in between.
		first, last := run[0], run[len(run)-1]
		b.sampled[string(first.Key)] = true
		b.sampled[string(last.Key)] = true
		keep(first, max(len(run)-1, 1))
		if len(run) > 1 {
			keep(last, 1)
		}
	}
	return kept
}

// cost estimates the memory for a line, together with its baseline, its change, and the maps that group changes.
func cost(l *history.Line) int64 {
	const perLine, perKeyByte = 600, 6
	return int64(perLine + perKeyByte*len(l.Key))
}

// charge accounts for a line that is kept. standsFor is the number of lines that it represents, including itself. The
// caller holds mu.
func (b *budget) charge(l *history.Line, standsFor int) {
	b.used += cost(l)
	if b.sampled[string(l.Key)] && !l.IsIntent() {
		b.lines[writeID{string(l.Key), l.Writing().Time().UnixMilli()}] += standsFor
	}
}

// baselineFilter returns a function like [budget.admit] for the baseline of one node. Of each key that was kept, it
// admits the newest record and the newest intent, which is the lock of a transaction. It reads b.sampled without the
// lock, so admit must not run meanwhile.
func (b *budget) baselineFilter() func([]history.Line) []history.Line {
	if b == nil {
		return b.admit
	}

	type record struct {
		key    string
		intent bool
	}
	seen := map[record]bool{}
	return func(page []history.Line) []history.Line {
		return slices.DeleteFunc(page, func(l history.Line) bool {
			r := record{string(l.Key), l.IsIntent()}
			if _, known := b.sampled[r.key]; !known || seen[r] {
				return true
			}
			seen[r] = true
			return false
		})
	}
}

// weigh sets the field omitted in each change of a sampled key: the number of other changes that it stands for.
func (b *budget) weigh(changes []*change) {
	if b == nil {
		return
	}

	for _, c := range changes {
		if lines, ok := b.lines[writeID{c.key, c.written}]; ok {
			// The lines were counted on all nodes, and include this change's own.
			c.omitted = float64(lines)/float64(b.copies) - 1
		}
	}
}

// omitted estimates how many more changes a sample stands for.
func omitted(changes []*change) int {
	sum := 0.0
	for _, c := range changes {
		sum += c.omitted
	}
	return max(int(math.Round(sum)), 0)
}

// weight returns the number of changes, including those that were omitted.
func weight(changes []*change) int { return len(changes) + omitted(changes) }

// splitCrowds sorts lines, and splits them into runs that may be replaced by their ends.
func splitCrowds(lines []history.Line) (runs [][]history.Line) {
	slices.SortFunc(lines, func(a, b history.Line) int {
		return cmp.Or(compareCrowds(&a, &b), bytes.Compare(a.Key, b.Key))
	})

	for len(lines) > 0 {
		n := 1
		for n < len(lines) && compareCrowds(&lines[0], &lines[n]) == 0 {
			n++
		}
		runs = append(runs, splitCrowd(lines[:n])...)
		lines = lines[n:]
	}
	return runs
}

// compareCrowds returns 0 for lines of one kind and author between the same marks.
func compareCrowds(a, b *history.Line) int {
	// kind is 0 for a delete, 1 for the lock of a transaction, 2 for a value with a TTL, and -1 for any other value.
	kind := func(l *history.Line) int {
		return slices.Index([]bool{l.Deleted, l.IsIntent(), l.Expires != 0}, true)
	}
	return cmp.Or(cmp.Compare(a.Latest, b.Latest), cmp.Compare(a.Earliest, b.Earliest), cmp.Compare(kind(a), kind(b)),
		cmp.Compare(a.Author, b.Author))
}

// splitCrowd splits sorted lines between the neighbouring keys that have the shortest common prefix. A key that is
// named unlike the others thus ends up at one end of a run, and is kept. Each line of a small crowd is a run of its
// own.
func splitCrowd(lines []history.Line) (runs [][]history.Line) {
	const minCrowd, maxRuns = 100, 16
	if len(lines) < minCrowd {
		return slices.Collect(slices.Chunk(lines, 1))
	}

	shared := make([]int, len(lines)-1) // with the next key
	for i := range shared {
		shared[i] = sharedLength(lines[i].Key, lines[i+1].Key)
	}
	// Splitting only below the maxRuns-th smallest length gives at most maxRuns runs.
	threshold := slices.Sorted(slices.Values(shared))[maxRuns-1]

	start := 0
	for i, n := range shared {
		if n < threshold {
			runs = append(runs, lines[start:i+1])
			start = i + 1
		}
	}
	return append(runs, lines[start:])
}

// sharedLength returns the length of the common prefix of two keys.
func sharedLength(a, b []byte) (n int) {
	for n < min(len(a), len(b)) && a[n] == b[n] {
		n++
	}
	return n
}
