package replay

import (
	"cmp"
	"crypto/sha256"
	"fmt"
	"slices"

	"dht/events"
)

// This file divides changes by their authors, before bursts.go groups them into bursts, the rows of a list of changes.
// A command is one run of a dht command, whose writes all carry one tag. A steady burst is the routine work of a
// program. The [weight] of some changes is their number, including those that a sample has left out.

// source is who made a change, as far as a list tells authors apart. No [Operation] has changes from two sources. An
// [events.Author] names a login, and either one run of a dht command or one Redis connection.
type source struct {
	login  string
	writer events.Author // a command, a connection, a pool of connections, or empty
}

// A shell that runs redis-cli for each key, or for each batch of keys, makes many connections. Together they count as
// one writer, which is called a pool. These are the two pools; see [pooled].
const (
	singleWriters events.Author = "single"
	batchDeleters events.Author = "batch"
)

func (s source) isPool() bool { return s.writer == singleWriters || s.writer == batchDeleters }

// CommandID returns the [Operation.ID] of a command.
func CommandID(command events.Author) string {
	// The author of an undo also names the writes that it reverts. That part is left out of the ID; see [Reverting].
	operation, _, _ := splitReverted(command)
	return hashID([]byte(operation))
}

func hashID(name []byte) string {
	sum := sha256.Sum256(name)
	return fmt.Sprintf("%x", sum[:5])
}

// authorOf returns the author of a record and its transaction, from the first node that knows them. A node does not
// know them if it got the record by repair, or has lost them in a crash.
func authorOf(record []nodeLine) (events.Author, events.Transaction) {
	var author events.Author
	for _, l := range record {
		author = cmp.Or(author, l.Author)
	}
	return author.CutTransaction()
}

// commonAuthor returns the author of all changes, or just their login if they come from several connections.
func commonAuthor(changes []*change) events.Author {
	first := changes[0].author
	if slices.ContainsFunc(changes, func(c *change) bool { return c.author.Operation() != first.Operation() }) {
		return events.Author("").As(first.Login())
	}
	return first
}

// splitCommands returns the changes of each command as a list of their own, and all other changes in one list. It sets
// the source of those other changes. Each list is sorted by time.
func splitCommands(changes []*change) (commands [][]*change, others []*change) {
	for tag, own := range groupBy(changes, func(c *change) events.Author { return c.author.Operation() }) {
		if tag.Command() != "" {
			// A command is not divided by login, because its writes may carry different logins, depending on their
			// route.
			commands = append(commands, own)
			continue
		}

		writer := pooled(tag, own)
		for _, c := range own {
			c.source = source{c.author.Login(), writer}
		}
		others = append(others, own...)
	}
	sortByTime(others)
	return commands, others
}

// pooled returns the pool to which a connection with these changes belongs, or else the connection itself. A connection
// with a single change is one of the singleWriters. It is one of the batchDeleters if it only deletes, makes more than
// maxNamedKeys changes, and takes at most maxBatchTime. An unknown connection is empty, and is in no pool.
func pooled(connection events.Author, changes []*change) events.Author {
	const maxBatchTime = 5 * second

	period := span(changes)
	onlyDeletes := !slices.ContainsFunc(changes, func(c *change) bool { return c.action != Deleted })
	switch {
	case connection == "":
		return ""
	case weight(changes) == 1:
		return singleWriters
	case onlyDeletes && weight(changes) > maxNamedKeys && period.Latest-period.Earliest <= maxBatchTime:
		return batchDeleters
	}
	return connection
}

// commandBursts returns one burst for each action of each command. A script that keeps running a command for the same
// key, as for a sensor, is routine work except for its latest run.
func commandBursts(commands [][]*change) (bursts []Burst) {
	type script struct{ login, kind, key string }
	add := func(changes []*change, describe func([]*change) Burst) {
		for _, run := range groupBy(changes, func(c *change) Action { return c.action }) {
			bursts = append(bursts, describe(run))
		}
	}

	// Set aside the commands that write a single key, since they may be the runs of a script.
	scripts := map[script][][]*change{}
	for _, command := range commands {
		first := command[0]
		if slices.ContainsFunc(command, func(c *change) bool { return c.key != first.key }) {
			add(command, newBurst)
		} else {
			s := script{first.author.Login(), first.author.Command(), first.key}
			scripts[s] = append(scripts[s], command)
		}
	}

	for _, runs := range scripts {
		// Up to maxByHand earlier runs may be a person's work, so each keeps its own burst.
		if earlier := len(runs) - 1; earlier > maxByHand {
			slices.SortFunc(runs, func(a, b []*change) int { return a[0].ballot.Compare(b[0].ballot) })
			routine := slices.Concat(runs[:earlier]...)
			sortByTime(routine)
			add(routine, newSteadyBurst)
			runs = runs[earlier:]
		}
		for _, command := range runs {
			add(command, newBurst)
		}
	}
	return bursts
}

// splitBySource groups changes by source, and applies [splitAtPauses] to each group. The changes of one source must all
// have the same action.
func splitBySource(changes []*change) (runs [][]*change) {
	for _, own := range groupBy(changes, func(c *change) source { return c.source }) {
		runs = append(runs, splitAtPauses(own, own[0].action.maxPause())...)
	}
	return runs
}
