package replay

import (
	"bytes"
	"cmp"
	"math"
	"slices"
	"sync"

	"dht/events"
	"dht/nodes/history"
)

// budget bounds the memory that a list of changes takes. One write by a client is one change in that list, and one
// line in the journal of each node that stores the key. The nodes send their lines in pages, the newest first, and the
// budget decides which to keep:
//
//   - In the first phase, every line is kept. It lasts until a third of the limit is taken, counting in advance the
//     copies that other nodes have yet to send.
//   - In the second phase, only a sample of each crowd is kept, and the other lines are counted. A crowd is the lines
//     with the same interval of time, author and kind: delete, intent, value with a TTL, or other value.
//
// For example, of the deletes of user/1000 to user/1999 within one second, a few are kept, and stand for the rest. A
// scan thus reaches the start of a bulk operation that would not fit in memory, but its count is an estimate.
//
// Once a line of a key has been kept, all older lines of that key are kept too, because they tell which values the
// key's changes have replaced. That includes the key's line in the baseline, which is the journal from before the
// scanned period.
type budget struct {
	limit  int64 // in bytes; 0 keeps all lines
	copies int   // of each key

	mu       sync.Mutex
	used     int64
	reserved int64  // the expected cost of the keys of the first phase, on all their nodes
	keptKeys keySet // of both phases
	sampled  keySet // those of the second phase

	// lineCounts has, for each write of a sampled key, the number of lines that its kept lines stand for. With 3
	// copies, a count of 300 means 100 changes.
	lineCounts map[writeID]int
}

type keySet map[string]bool

// writeID identifies a write in both its lines and its change.
type writeID struct {
	key         string
	versionTime int64
}

func newBudget(limit int64, copies int) *budget {
	return &budget{limit: limit, copies: copies, keptKeys: keySet{}, sampled: keySet{}, lineCounts: map[writeID]int{}}
}

// spent reports whether the scans must stop.
func (b *budget) spent() bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.limit != 0 && b.used >= b.limit
}

func (b *budget) inFirstPhase() bool { return max(b.used, b.reserved) < b.limit/3 }

// admit returns the lines of a page that the list keeps, in any order.
func (b *budget) admit(page []history.Line) (kept []history.Line) {
	if b.limit == 0 {
		return page
	}

	b.mu.Lock()
	defer b.mu.Unlock()

	// standsFor is the number of lines that l represents, including itself.
	keep := func(l history.Line, standsFor int) {
		b.keptKeys[string(l.Key)] = true
		b.used += cost(&l)
		if b.sampled[string(l.Key)] && !l.IsIntent() {
			b.lineCounts[writeID{string(l.Key), versionTime(&l)}] += standsFor
		}
		kept = append(kept, l)
	}

	var surplus []history.Line
	for _, l := range page {
		switch {
		case b.keptKeys[string(l.Key)]:
			keep(l, 1)
		case b.inFirstPhase():
			// The key's other owners will send their copies of the line too.
			b.reserved += cost(&l) * int64(b.copies)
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

// baselineFilter returns a function like [budget.admit] for the baseline of one node. Of each key that was kept, it
// admits the newest record and the newest intent. It reads b.keptKeys without the lock, so admit must not run
// meanwhile.
func (b *budget) baselineFilter() func([]history.Line) []history.Line {
	if b.limit == 0 {
		return func(page []history.Line) []history.Line { return page }
	}

	type record struct {
		key    string
		intent bool
	}
	seen := map[record]bool{}
	return func(page []history.Line) []history.Line {
		return slices.DeleteFunc(page, func(l history.Line) bool {
			r := record{string(l.Key), l.IsIntent()}
			if !b.keptKeys[r.key] || seen[r] {
				return true
			}
			seen[r] = true
			return false
		})
	}
}

// weigh sets the field omitted in each change of a sampled key: the number of other changes that it stands for.
func (b *budget) weigh(changes []*change) {
	for _, c := range changes {
		if lines, ok := b.lineCounts[writeID{c.key, c.versionTime}]; ok {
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

	for _, crowd := range chunkBy(lines, func(a, b history.Line) bool { return compareCrowds(&a, &b) == 0 }) {
		runs = append(runs, splitCrowd(crowd)...)
	}
	return runs
}

// compareCrowds returns 0 for lines of one crowd: those with the same interval, kind and author.
func compareCrowds(a, b *history.Line) int {
	// kind is 0 for a delete, 1 for the lock of a transaction, 2 for a value with a TTL, and -1 for any other value.
	kind := func(l *history.Line) int {
		return slices.Index([]bool{l.Deleted, l.IsIntent(), l.Expires != 0}, true)
	}
	author := func(l *history.Line) events.Author {
		plain, _ := l.Author.CutTransaction()
		return plain
	}
	return cmp.Or(cmp.Compare(a.Latest, b.Latest), cmp.Compare(a.Earliest, b.Earliest), cmp.Compare(kind(a), kind(b)),
		cmp.Compare(author(a), author(b)))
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
		shared[i] = history.SharedLength(lines[i].Key, lines[i+1].Key)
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
