package replay

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"dht/nodes/history"
)

// This file tells the routine work of programs from the occasional changes that a person may want to undo. The rules
// are guesses. They look at runs: series of changes in the order of time, without a long pause.
//
// As an example, take the writes in the folder app/ during an hour. They pass four stages:
//
//  1. splitBusyKeys takes out app/counter, which is rewritten all the time.
//  2. splitOngoingFolders takes out app/jobs/, in which new keys appear without a pause.
//  3. splitRecurringRuns takes out app/hits/1, app/hits/2 and so on, one of which is written every few seconds. It
//     also catches a person's single write of app/motd, which is just another short run.
//  4. splitOutsiders gives app/motd back, because it is named unlike the other keys.
//
// What no stage takes out is occasional, such as one load of a thousand keys into app/users/.

// steadyPause is the longest pause within routine work, as between the readings of a sensor, in milliseconds.
const steadyPause = 300 * second

// splitRoutine divides changes of one [class] and top folder into routine work and runs of occasional changes.
func splitRoutine(changes []*change) (routine []*change, occasional []run) {
	busy, notBusy := splitBusyKeys(changes)

	var suspected []*change // routine, unless they turn out to be outsiders
	for _, ofSource := range groupBy(notBusy, func(c *change) source { return c.source }) {
		ongoing, rest := splitOngoingFolders(ofSource, ofSource[0].action.maxPause())
		suspected = append(suspected, ongoing...)
		occasional = append(occasional, rest...)
	}

	// Look for recurring runs in ever wider groups: by writer and family, by family, and among all runs. Narrow groups
	// come first, so that a busy connection or subfolder does not absorb its quiet neighbours.
	for _, groupOf := range []func(*change) string{
		func(c *change) string { return string(c.source.writer) + " " + family(c.key) },
		func(c *change) string { return family(c.key) },
		func(*change) string { return "" },
	} {
		var recurring []*change
		recurring, occasional = splitRecurringRuns(occasional, groupOf)
		suspected = append(suspected, recurring...)
	}

	routine, outsiders := splitOutsiders(suspected, busy)
	routine = append(routine, busy...)
	sortByTime(routine)
	return routine, append(occasional, splitBySource(outsiders)...)
}

// splitBusyKeys separates the changes of keys that are rewritten constantly, like a counter, or periodically, like the
// reading of a sensor.
func splitBusyKeys(changes []*change) (busy, others []*change) {
	const minConstant, minPeriodic = 4, 10 // changes
	for _, ofKey := range groupBy(changes, func(c *change) string { return c.key }) {
		for _, period := range splitAtPauses(ofKey, steadyPause) {
			runs := splitAtPauses(period, second)
			for _, r := range runs {
				if len(runs) >= minPeriodic || len(r) >= minConstant {
					busy = append(busy, r...)
				} else {
					others = append(others, r...)
				}
			}
		}
	}
	sortByTime(busy)
	sortByTime(others)
	return busy, others
}

// splitOngoingFolders splits changes into runs, and takes out of each the subfolders that change throughout it.
func splitOngoingFolders(changes []*change, maxPause int64) (ongoing []*change, others []run) {
	for _, whole := range splitAtPauses(changes, maxPause) {
		// Compare the subfolders directly below the innermost folder that the run's keys share.
		period := span(whole)
		depth := strings.LastIndexAny(commonPrefix(whole), separators) + 1
		var rest []*change
		for _, subfolder := range groupBy(whole, func(c *change) string { return folder(c.key, depth) }) {
			if isOngoing(subfolder, period) {
				ongoing = append(ongoing, subfolder...)
			} else {
				rest = append(rest, subfolder...)
			}
		}

		sortByTime(rest)
		others = append(others, splitAtPauses(rest, maxPause)...)
	}
	return ongoing, others
}

// isOngoing reports whether some changes go on for at least half of a period and at least minDuration, and do not look
// like one bulk operation. Either of these signs rules out a bulk operation:
//
//   - They are writes, and slower than minBulkRate.
//   - More than a quarter of them replace a record that was written after the first change, as when a queue deletes the
//     jobs that it has just created.
func isOngoing(changes []*change, period history.Interval) bool {
	const minDuration = 4 * second
	first := changes[0]
	duration := changes[len(changes)-1].Earliest - first.Earliest
	if duration < max(minDuration, (period.Latest-period.Earliest)/2) {
		return false
	}

	fresh := 0 // a bulk operation, however slow, replaces values that existed when it began
	for _, c := range changes {
		if c.previousEarliest >= first.Latest {
			fresh++
		}
	}

	trickles := first.action != Deleted && int64(weight(changes))*second < minBulkRate*duration
	return trickles || 4*fresh > len(changes)
}

// splitRecurringRuns takes out the runs that keep recurring in one group: at least minRuns follow each other without a
// pause of steadyPause. A run that is much larger than the median of those is not taken out.
func splitRecurringRuns(runs []run, groupOf func(*change) string) (recurring []*change, others []run) {
	const minRuns, maxFactor = 10, 4

	// The first change of a run stands for the run, and decides its group and its time.
	runAt := map[*change]run{}
	for _, r := range runs {
		runAt[r[0]] = r
	}
	starts := slices.Collect(maps.Keys(runAt))
	sortByTime(starts)

	for _, group := range groupBy(starts, groupOf) {
		for _, series := range splitAtPauses(group, steadyPause) {
			slices.SortFunc(series, func(a, b *change) int { return len(runAt[a]) - len(runAt[b]) })
			medianLength := len(runAt[series[len(series)/2]])
			for _, start := range series {
				// A large run may be known only from a sample. Its weight counts the changes that were left out too.
				if r := runAt[start]; len(series) >= minRuns && weight(r) <= maxFactor*medianLength {
					recurring = append(recurring, r...)
				} else {
					others = append(others, r)
				}
			}
		}
	}
	return recurring, others
}

// splitOutsiders separates the few changes whose keys are named unlike the rest, such as motd among hits1 and hits2.
// A key that has busy changes too is no outsider.
func splitOutsiders(changes, busy []*change) (routine, outsiders []*change) {
	const maxOutsiders, minRatio = 9, 4
	busyKeys := groupBy(busy, func(c *change) string { return c.key })
	byHome := groupBy(changes, func(c *change) string { return home(c.key) })

	for _, c := range changes {
		if len(byHome[home(c.key)]) <= maxOutsiders && busyKeys[c.key] == nil {
			outsiders = append(outsiders, c)
		} else {
			routine = append(routine, c)
		}
	}

	// The changes are outsiders only if they are few, both in number and compared with the rest. Otherwise varied names
	// are normal here, and all changes stay routine.
	if len(outsiders) > maxOutsiders || len(routine) < minRatio*len(outsiders) {
		return changes, nil
	}
	sortByTime(outsiders)
	return routine, outsiders
}

// routinePlaces remembers where routine work was found, in the form of steady bursts (see [Burst]). Some of that work
// is too rare for the stages above, like the counter of a seldom visited page. It is recognized by its place instead.
type routinePlaces map[place]bool

// place is where one login writes: a key, or the [home] that keys of one kind share, such as views/ for views/page12.
type place struct{ login, prefix string }

// maxRoutinePlaces bounds the memory of a routinePlaces. Beyond it, a burst adds only its prefix.
const maxRoutinePlaces = 10_000

// add notes the places of steady bursts. busy are the keys that were written so often that nodes have removed them from
// their older history. A busy key counts as routine too, because too little of its history may be left to look steady.
func (r routinePlaces) add(bursts []Burst, busy history.Cuts) {
	for _, b := range bursts {
		if b.Steady {
			r.addSteady(b)
			continue
		}
		for _, c := range b.changes {
			if len(r) < maxRoutinePlaces && busy.Has([]byte(c.key)) {
				r[place{b.Author.Login(), c.key}] = true
			}
		}
	}
}

// addSteady notes the places of one steady burst. A burst with few keys adds just those keys. A larger one adds a whole
// home only if it writes two keys there: one key says nothing about its neighbours.
func (r routinePlaces) addSteady(b Burst) {
	login := b.Author.Login()
	hasFewKeys := b.Count <= maxNamedKeys
	firstKeys := map[string]string{} // by home
	for _, c := range b.changes {
		h := home(c.key)
		firstKeys[h] = cmp.Or(firstKeys[h], c.key)
		switch {
		case len(r) >= maxRoutinePlaces:
			r[place{login, b.Prefix}] = true
		case hasFewKeys, firstKeys[h] == c.key:
			r[place{login, c.key}] = true
		default:
			r[place{login, h}] = true
		}
	}
}

// explains reports whether a burst may be a stray part of routine work, like the counter of a rarely visited page. That
// is the case if the burst's login does routine work on each of the burst's keys, or in the key's home. It is never the
// case for a command, a delete, or a fast write of many keys.
func (r routinePlaces) explains(b Burst) bool {
	duration := b.versionTimes.Latest - b.versionTimes.Earliest
	isBulk := b.Count > maxNamedKeys && int64(b.Count)*second >= minBulkRate*duration // at least that rate
	if b.isCommand() || b.Action == Deleted || isBulk {
		return false
	}

	login := b.Author.Login()
	isElsewhere := func(c *change) bool { return !r[place{login, c.key}] && !r[place{login, home(c.key)}] }
	return !slices.ContainsFunc(b.changes, isElsewhere)
}
