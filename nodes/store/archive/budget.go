package archive

import (
	"errors"
	"math"
	"slices"
	"time"

	"dht/events"
	"dht/nodes/history"
)

// This file keeps history within its limits. History is a chain of generations, each of which covers a span of
// time; see the package comment. A generation is called whole if it has all keys. A fold replaces the oldest whole
// generations by a thin file, which lacks their busiest keys and so is much smaller. Only if no fold is possible, or if
// a fold fails, does Fit remove generations to save space.
//
// A thin file covers up to a seventh of the age limit, and takes about 1/32 of the size limit. A fold reads up to about
// an eighth of the size limit. So the file that a full-sized fold writes is about a quarter of its input.

const (
	foldShare = 8 // one fold takes up to an eighth of the size limit
	thinFiles = 7 // so many thin files cover the age limit
)

// Fit applies the limits: it removes expired generations, and shrinks the oldest whole ones by a [fold] until there is
// space for the incoming bytes of the next merge. It gives up when stop is closed.
//
// Call it around each merge, and whenever the archive has called [Options.Overfull]. Also call it periodically, because
// generations expire and the disk may fill up even if nothing is written.
func (a *Archive) Fit(incoming int64, stop <-chan struct{}) {
	a.foldMu.Lock()
	defer a.foldMu.Unlock()

	for f := a.nextFold(incoming); f != nil; f = a.nextFold(incoming) {
		f.stop = stop
		err := f.run()
		// errTrimmed means that history was removed while the fold read it. Like a stop, that is not a failure.
		if errors.Is(err, errFoldStopped) || errors.Is(err, errTrimmed) {
			return
		}
		if err != nil {
			a.warn(err)
			a.mu.Lock()
			a.trimTo(a.limit())
			a.mu.Unlock()
			return
		}
	}
}

// nextFold returns the fold that is due. If there is none, it trims history to its limit and returns nil.
func (a *Archive) nextFold(incoming int64) *fold {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.closed || len(a.generations) == 0 {
		return nil
	}

	a.trim()
	limit := a.limit()
	inputs := planFold(a.generations, incoming, limit, a.age)
	if len(inputs) == 0 {
		a.trimTo(limit)
		return nil
	}
	return &fold{archive: a, inputs: slices.Clone(inputs), limit: history.ThinBytes(limit)}
}

// planFold returns the generations to fold next, if any. The first may be the newest thin file, which is rewritten.
func planFold(all []generation, incoming, limit int64, age time.Duration) []generation {
	headroom := incoming + history.ThinBytes(limit) // a later fold needs space for its own file
	// start is the index of the oldest whole generation. spare is how many bytes of whole generations may be folded:
	// those beyond the part of the limit that is reserved for the newest history with all keys.
	start := len(all) - len(whole(all))
	spare := totalBytes(all[start:]) + incoming - history.WholeBytes(limit)

	// No fold is due if everything fits, if nothing may be folded, or if the only whole generation is the last one,
	// which still receives marks.
	if totalBytes(all)+headroom <= limit || spare <= 0 || start == len(all)-1 {
		return nil
	}

	// mayJoin reports whether generation next may go into the thin file that begins with generation first. A scan does
	// a binary search on the earliest times of a file's marks, so those must not decrease. A file expires as a whole,
	// so it may span only a part of the age limit.
	mayJoin := func(first, next int) bool {
		ordered := all[next-1].last.Earliest() <= all[next].first.Earliest()
		return ordered && all[next].first.Time-all[first].first.Time < age.Milliseconds()/thinFiles
	}

	// Rewrite the newest thin file together with the new inputs, unless it is large already.
	first := start
	if start > 0 && mayJoin(start-1, start) && all[start-1].size < 2*history.ThinBytes(limit) {
		first--
	}

	// Take the oldest whole generation. Add further ones until their size reaches spare, or the most that one fold
	// takes. The last generation is never taken.
	end := start + 1
	for taken := all[start].bytes(); taken < min(spare, limit/foldShare); end++ {
		if end == len(all)-1 || !mayJoin(first, end) {
			break
		}
		taken += all[end].bytes()
	}
	return all[first:end]
}

// limit returns how many bytes history may take now.
func (a *Archive) limit() int64 {
	free, known := a.o.Free()
	if !known {
		return a.maxBytes
	}
	return min(a.maxBytes, events.HistoryStatus{Bytes: totalBytes(a.generations)}.DiskLimit(free))
}

// trim removes the generations that are too old. If history is still too large, it only requests a call of
// [Archive.Fit], whose folds keep the history of rarely written keys.
func (a *Archive) trim() {
	a.trimTo(math.MaxInt64) // by age only
	if len(a.generations) > 1 && a.Status().Bytes > a.limit() {
		a.o.Overfull()
	}
}

// trimTo removes the generations that are too old or exceed maxBytes, except for the last, and publishes the status.
func (a *Archive) trimTo(maxBytes int64) {
	s := events.HistoryStatus{KeepMS: a.age.Milliseconds(), MaxBytes: a.maxBytes}
	if len(a.generations) == 0 {
		a.status.Store(&s)
		return
	}

	var cutoff int64 // history need not reach back further than this time
	if now, err := a.o.Now(); err == nil {
		cutoff = now.Add(-a.age).UnixMilli()
	}
	a.removeOldest(cutoff, maxBytes)

	s.Bytes = totalBytes(a.generations)
	s.Since = whole(a.generations)[0].since()
	if a.generations[0].thin != nil {
		s.QuietSince = a.generations[0].since()
	}
	// Truncated means that the size limit, and not the age limit, decides how far history reaches. truncatingLimit is
	// the size limit that last removed an unexpired generation. The size limit varies with the free disk space, so a
	// small rise does not clear Truncated: the limit must grow to 1.5 times truncatingLimit.
	s.Truncated = a.truncatingLimit > 0 && a.truncatingLimit > a.limit()/3*2 && a.generations[0].since() > cutoff
	a.status.Store(&s)
}

func (a *Archive) removeOldest(cutoff, maxBytes int64) {
	size := totalBytes(a.generations)
	// The oldest generation has expired once the next one can answer for all times from the cutoff on.
	for len(a.generations) > 1 && (size > maxBytes || a.generations[1].since() <= cutoff) {
		if len(a.generations) == 2 && a.file != nil { // or a power loss could leave no mark at all
			a.warn(errors.Join(a.file.Sync(), a.o.SyncDir(a.path(""))))
		}
		if a.generations[1].since() > cutoff {
			a.truncatingLimit = maxBytes
		}
		size -= a.generations[0].bytes()
		a.warn(a.remove(a.generations[0].names()))
		a.generations = a.generations[1:]
	}

	a.layouts = layoutsFrom(a.layouts, a.generations[0].first.Time)
	a.clock.trim(a.generations[0].first.Time)
}
