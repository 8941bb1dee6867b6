package keycmd

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"dht/client"
	"dht/client/cli/internal/app"
	"dht/events"
	"dht/nodes/coordinator"
	"dht/nodes/store"
)

// dumpDirectory dumps a data directory without its node. A key that a transaction has locked holds an intent, a record
// with both the old and the new value. Such keys come last, because the outcome of the transaction decides which value
// applies.
func dumpDirectory(ctx context.Context, a *app.App, dir string, prefix []byte, emit func(client.Item) error) error {
	report, err := store.Check(dir, store.Options{})
	if err != nil {
		return err
	}
	write := func(r events.Record) error {
		return emit(client.Item{Key: r.Key, Value: r.Value, Version: r.Version, Expires: r.Expires,
			Node: report.Owner.Node})
	}

	var intents []events.Record
	err = store.Dump(dir, store.Options{}, func(r events.Record) error {
		switch {
		case ctx.Err() != nil:
			return events.ErrInterrupted
		case !bytes.HasPrefix(r.Key, prefix):
			return nil
		case r.IsIntent():
			intents = append(intents, r)
			return nil
		}
		return write(r)
	})
	// Damage does not end the dump, and is reported at the end.
	aborted := err != nil && !errors.Is(err, events.ErrCorrupt)
	if len(intents) == 0 || aborted {
		return err
	}

	resolved, unresolved := resolveIntents(dir, intents)
	for _, r := range resolved {
		if !r.Live(time.Now()) {
			continue
		}
		if err := write(r); err != nil {
			return err
		}
	}
	if len(resolved) > 0 {
		a.Notef("resolved %s of unfinished transactions from this directory alone", app.Plural(len(resolved), "key"))
	}
	return app.OneLine(errors.Join(err, unresolved))
}

// resolveIntents returns the values of those intents whose transaction has a known outcome in dir. The error names the
// keys of the other intents. A transaction records its outcome at one of its keys, the primary. Finding the primaries
// takes a second pass over the directory.
func resolveIntents(dir string, intents []events.Record) (resolved []events.Record, _ error) {
	// stored gets the records that decide the outcomes: those of the primary keys, and all intents. An empty record
	// stands for a primary key that the directory does not have.
	stored := map[string]events.Record{}
	for _, r := range intents {
		stored[string(coordinator.PrimaryOf(r))] = events.Record{}
	}

	// After an error some primaries stay unknown, which is reported below.
	_ = store.Dump(dir, store.Options{}, func(r events.Record) error {
		if _, isPrimary := stored[string(r.Key)]; isPrimary || r.IsIntent() {
			stored[string(r.Key)] = r
		}
		return nil
	})

	var locked []string
	for _, r := range intents {
		if value, ok := coordinator.ResolveLocally(r, stored); ok {
			resolved = append(resolved, value)
		} else {
			locked = append(locked, strconv.Quote(string(r.Key)))
		}
	}

	if len(locked) == 0 {
		return resolved, nil
	}
	return resolved, fmt.Errorf("%w: the dump lacks %s of a transaction whose outcome this directory does not "+
		"record: %s; start the node and dump the running cluster, or with several copies try another directory",
		events.ErrBusy, app.Plural(len(locked), "key"), strings.Join(locked, ", "))
}
