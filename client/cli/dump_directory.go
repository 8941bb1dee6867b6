package cli

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"strconv"
	"strings"
	"time"

	"dht/client"
	"dht/client/cli/term"
	"dht/events"
	"dht/nodes/coordinator"
	"dht/nodes/store"
)

// dumpDirectory dumps a data directory without its node. Keys that a transaction has locked come last.
func (a *App) dumpDirectory(ctx context.Context, w io.Writer, dir string, prefix []byte) error {
	report, err := store.Check(dir, store.Options{})
	if err != nil {
		return err
	}
	write := func(r events.Record) error {
		return term.WriteJSON(w, client.Item{Key: r.Key, Value: r.Value, Version: r.Version, Expires: r.Expires,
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
	if len(intents) == 0 || err != nil && !errors.Is(err, events.ErrCorrupt) {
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
		a.Notef("resolved %s of unfinished transactions from this directory alone", Plural(len(resolved), "key"))
	}
	return OneLine(errors.Join(err, unresolved))
}

// resolveIntents resolves the intents whose primary key is in dir. The error names the others.
func resolveIntents(dir string, intents []events.Record) (resolved []events.Record, _ error) {
	primaries := map[string]events.Record{}
	for _, r := range intents {
		primaries[string(coordinator.PrimaryOf(r))] = events.Record{}
	}
	// After an error some primaries stay unknown, which is reported below.
	_ = store.Dump(dir, store.Options{}, func(r events.Record) error {
		if _, wanted := primaries[string(r.Key)]; wanted {
			primaries[string(r.Key)] = r
		}
		return nil
	})
	var locked []string
	for _, r := range intents {
		primary := primaries[string(coordinator.PrimaryOf(r))]
		if value, ok := coordinator.ResolveLocally(r, primary); ok && primary.Known() {
			resolved = append(resolved, value)
		} else {
			locked = append(locked, strconv.Quote(string(r.Key)))
		}
	}
	if len(locked) == 0 {
		return resolved, nil
	}
	return resolved, fmt.Errorf("%w: the dump lacks %s of a transaction whose outcome this directory does not "+
		"record: %s; start the node and dump the running cluster",
		events.ErrBusy, Plural(len(locked), "key"), strings.Join(locked, ", "))
}
