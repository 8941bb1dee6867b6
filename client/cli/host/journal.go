package host

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"dht/configs/remembered"
	"dht/events"
	"dht/events/util/safefile"
	"dht/nodes/members"
	"dht/nodes/placement"
	"dht/nodes/store"
	"dht/nodes/store/disk"
	"dht/nodes/store/stream"
)

// journal is a node's store, together with the place that holds it: a data directory or a JetStream stream.
type journal struct {
	*store.Journal
	expiries expiries

	stream *stream.Journal // nil if the journal is in a directory

	// These are zero if it is in a stream.
	path      string
	directory os.FileInfo // path when it was opened
	setAside  []string    // the results of SetAsideDirs at that time
}

// inStream reports whether the journal is in a JetStream stream, and so on no disk of this machine.
func (j *journal) inStream() bool { return j.stream != nil }

// isInPlace reports whether the journal is in a directory, and that is still at its path.
func (j *journal) isInPlace() bool {
	if j.inStream() {
		return false
	}
	now, err := os.Stat(j.path)
	return err == nil && os.SameFile(now, j.directory)
}

// remainingSetAside returns the directories that were set aside before this start, and that still exist.
func (j *journal) remainingSetAside() (paths []string) {
	for _, path := range j.setAside {
		if _, err := os.Stat(path); err == nil {
			paths = append(paths, path)
		}
	}
	return paths
}

// openDirectory opens the journal in the data directory dir, which it creates if necessary.
func (j *journal) openDirectory(dir string, o store.Options) (err error) {
	const otherDirectory = "fix that, or choose another directory with --data"
	node := o.Owner.Node
	if err := safefile.MkdirAll(filepath.Dir(dir)); err != nil {
		return fmt.Errorf("create data directory of node %s: %w; %s", node, err, otherDirectory)
	}
	_ = safefile.MkdirIgnored(dir) // the store reports a bad directory

	o.SpareSpace = true
	o.LockSpace = store.LockSpaceOn(disk.Measure(dir).Size)
	j.Journal, err = store.Open(dir, o)
	switch {
	case errors.Is(err, store.ErrGivenUp):
		return &members.ObsoleteError{
			GivenUp: true,
			Reason: fmt.Sprintf(
				"%s was declared lost in epoch %d, and its old data must not be used", node, o.Map.Lost[node]),
		}
	case errors.Is(err, store.ErrCannotCreate):
		return fmt.Errorf("%w; %s", err, otherDirectory)
	case err != nil:
		return err
	}

	j.path = dir
	j.directory, _ = os.Stat(dir) // without it, the node only misses the return of a missing directory
	j.setAside = SetAsideDirs(dir)
	return nil
}

func (j *journal) openStream(ctx context.Context, o stream.Options) (err error) {
	j.stream, err = stream.Open(ctx, o)
	if err != nil {
		return err
	}
	j.Journal = j.stream.Journal
	return nil
}

// openStore opens the journal, in a directory or a JetStream stream. m is the map of the cluster file. notify
// publishes the journal's events, and is nil without a bus.
func (n *Node) openStore(ctx context.Context, m *placement.Map, calendar *events.Calendar,
	notify func(events.Event)) (err error) {
	storeOpts := store.Options{
		Owner:  store.Owner{Cluster: n.config.Name, Node: n.self.Name, Map: m.ID()},
		Map:    m.Cluster(),
		Log:    n.log,
		Memory: CacheLimit(n.config.Memory),
		Now:    n.o.Now,
		Date:   calendar.Agreed,

		HistorySize:  historySize(n.settings, n.config),
		HistoryClock: historyClock(calendar),
		HistoryAhead: calendar.Ahead,
	}
	storeOpts.History, _ = retention(n.settings, n.config)
	if recorded := remembered.Maps(n.config, n.self.Name); recorded != nil {
		storeOpts.MapIsOutdated = recorded[0].Epoch() > m.Epoch()
	}

	// Expiries go through n.journal.expiries, which drops those that the previous process has announced already.
	if notify != nil {
		storeOpts.Notify = func(e events.Event) {
			if e.Type == events.EventExpire {
				n.journal.expiries.add(e, calendar.Begun())
			} else {
				notify(e)
			}
		}
	}

	if n.config.InStream(n.self) {
		err = n.connectStream(ctx, storeOpts)
	} else {
		err = n.journal.openDirectory(n.config.DataFolder(n.self), storeOpts)
	}
	if errors.Is(err, store.ErrOtherRules) {
		return fmt.Errorf("%w; %s", err, editedRulesAdvice(n.config))
	}
	if err != nil {
		return err
	}

	n.life.addPart("store", n.journal.Close)
	n.life.addWatchers(n.watchData, n.logDiskFaults, n.journal.expiries.announceOverdue)
	n.life.addWatchers(func(ctx context.Context) { n.record.noteFirstKey(ctx, n.node) })
	if err := loadFromJournal(n.journal.Journal, n.settings, n.usersFile); err != nil {
		return err
	}

	// Maps from the caller replace the stored ones.
	if len(n.o.Maps) == 0 {
		return nil
	}
	inForce, err := placement.Parse(n.o.Maps[0])
	if err != nil {
		return err
	}
	return n.journal.SetMaps(inForce.ID(), n.o.Maps)
}

// connectStream opens a journal in a JetStream stream. That can take long, so it starts HTTP first for liveness checks. A
// standby (see [Options.Standby]) on the same machine as the active process cannot bind that address yet, which is not
// an error.
func (n *Node) connectStream(ctx context.Context, o store.Options) error {
	if n.o.Standby {
		if err := checkStandbyAddresses(n.self); err != nil {
			return err
		}
	}
	if err := n.listenHTTP(); err != nil && !n.o.Standby {
		return err
	}
	if err := n.connect(ctx); err != nil {
		return err
	}

	return n.journal.openStream(ctx, stream.Options{
		Options:  o,
		Conn:     n.conn,
		Replicas: n.config.Replicas,
		Subjects: events.NewSubjects(n.config.Prefix),
		Standby:  n.o.Standby,
	})
}
