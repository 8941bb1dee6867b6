package keycmd

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"

	"golang.org/x/sync/errgroup"

	"dht/client"
	"dht/client/cli/internal/app"
	"dht/client/cli/internal/term"
	"dht/client/internal/past"
	"dht/events"
	"dht/nodes/database"
)

// This file handles the keys below the prefix of --into that the input lacks, such as a line that was removed from a
// .env file. A load names them, and deletes them with --prune.

const maxPruneWorkers = 64

// isNarrowed reports whether the command line selects only a part of the input.
func (l *loader) isNarrowed() bool { return len(l.keys) > 0 || l.prefix != "" || l.missing }

// endsInWord reports whether prefix ends in a letter or digit. Such a prefix, like prod, also matches production/.
func endsInWord(prefix string) bool {
	last, _ := utf8.DecodeLastRuneInString(prefix)
	return unicode.IsLetter(last) || unicode.IsDigit(last)
}

// whyNoPrune returns why the command line does not allow --prune, or "".
func (l *loader) whyNoPrune() string {
	switch {
	case l.into == "":
		return "requires --into, which names the keys that it may delete"
	case endsInWord(l.into):
		return fmt.Sprintf("would delete any key that begins with %q: end --into with a separator, as in %q",
			l.into, l.into+"/")
	case database.OverlapsSpaces(l.into):
		return "would delete the data that applications have stored: use dht delete --prefix for that"
	case l.isNarrowed():
		return "needs the whole input: leave out KEY, --prefix and --missing"
	}
	return ""
}

// checkPrunable returns an error if --prune is set, but the input that has been read may lack keys by mistake.
func (l *loader) checkPrunable() error {
	switch {
	case !l.prune:
		return nil
	case l.hasGaps:
		return fmt.Errorf("%w: --prune deletes nothing, because a part of the %s was skipped or is missing: "+
			"correct it, and load it again", events.ErrRefused, l.kind)
	case l.items == 0:
		return fmt.Errorf("%w: --prune deletes nothing, because the %s has no keys: use dht delete --prefix for that",
			events.ErrRefused, l.kind)
	}
	return nil
}

// without returns the listed keys that the input lacks.
func (s *listing) without(has func(key string) bool) []events.KeyInfo {
	return slices.DeleteFunc(slices.Clone(s.keys), func(k events.KeyInfo) bool { return has(string(k.Key)) })
}

// isFlat reports whether the input that has been read describes only the keys directly below --into, as a .env file
// does. The folders there belong to other files: for dht run, shop/prod/ is a layer of its own above shop/.
func (l *loader) isFlat() bool { return l.kind == "file" && !l.isTree && !l.read.Flatten }

// sparedFolder returns the folder below --into that has a listed key, if the input is flat. Otherwise it returns nil.
func (l *loader) sparedFolder(key []byte) []byte {
	slash := bytes.IndexByte(key[len(l.into):], '/')
	if slash < 0 || !l.isFlat() {
		return nil
	}
	return key[:len(l.into)+slash+1]
}

// isPrunable reports whether --prune deletes a listed key that the input lacks.
func (l *loader) isPrunable(k events.KeyInfo) bool {
	// A key with a TTL, such as a lock, belongs to a running program.
	return k.Expires == 0 && l.sparedFolder(k.Key) == nil
}

// selectPrunable returns those of others that --prune deletes. It notes that the rest stay.
func (l *loader) selectPrunable(others []events.KeyInfo) (prunable []events.KeyInfo) {
	if l.checkPrunable() != nil {
		return nil
	}

	for _, k := range others {
		switch folder := l.sparedFolder(k.Key); {
		case folder != nil:
			l.update.Folders.add(folder)
		case l.prune && l.isPrunable(k):
			prunable = append(prunable, k)
		default:
			l.update.Others.add(k.Key)
		}
	}
	return prunable
}

// previewPrune notes what a load of keys would do with the keys that the input lacks.
func (l *loader) previewPrune(ctx context.Context, c *client.Client, keys [][]byte, has func(key string) bool) error {
	before, err := l.list(ctx, c)
	if err != nil {
		return err
	}

	doomed := l.selectPrunable(before.without(has))
	for _, k := range doomed {
		l.update.Pruned = append(l.update.Pruned, term.Legible(k.Key))
	}
	if folder := l.extraFolder(keys, &before, doomed); folder != nil {
		l.warn(l.describeExtraFolder(folder))
	}
	return nil
}

// deleteDoomed deletes the result of [loader.selectPrunable]. Call it after all puts have succeeded.
func (l *loader) deleteDoomed(ctx context.Context, a *app.App, c *client.Client, keys []events.KeyInfo,
	mustAsk bool) error {
	if len(keys) == 0 {
		return l.checkPrunable()
	}

	if mustAsk {
		if err := a.ConfirmOrRefuse(ctx, pruneQuestion(keys, true), "nothing was deleted"); err != nil {
			return err
		}
	}
	return l.deleteUnchanged(ctx, c, keys)
}

// pruneQuestion asks whether to delete keys. isFinal means that the cluster keeps no history.
func pruneQuestion(keys []events.KeyInfo, isFinal bool) string {
	var names []string
	for _, k := range keys[:min(len(keys), maxListedNames)] {
		names = append(names, term.Legible(k.Key))
	}

	what := app.Plural(len(keys), "key")
	if isFinal {
		what += " for good"
	}
	return fmt.Sprintf("delete %s, beginning with %s? [y/N] ", what, strings.Join(names, ", "))
}

// deleteUnchanged deletes the keys that still have their listed versions.
func (l *loader) deleteUnchanged(ctx context.Context, c *client.Client, keys []events.KeyInfo) error {
	// Let the deletes in flight finish after an interrupt, so that the report is exact.
	writeCtx, cancel := past.WithGrace(ctx)
	defer cancel()

	results := make([]client.Result, len(keys))
	workers, running := errgroup.WithContext(ctx)
	workers.SetLimit(maxPruneWorkers)
	for i := 0; i < len(keys) && running.Err() == nil; i++ {
		k, result := keys[i], &results[i]
		workers.Go(func() (err error) {
			*result, err = c.Delete(writeCtx, k.Key, client.IfVersion(k.Version))
			if err != nil && !errors.Is(err, events.ErrConditionFailed) {
				return fmt.Errorf("delete %s: %w", term.Legible(k.Key), err)
			}
			return nil
		})
	}
	err := workers.Wait()

	for i, r := range results {
		switch r.Status {
		case events.StatusDeleted:
			l.update.Pruned = append(l.update.Pruned, term.Legible(keys[i].Key))
		case events.StatusUnchanged:
			l.update.Others.add(keys[i].Key)
		}
	}
	return cmp.Or(err, context.Cause(ctx))
}

// keepsHistory reports whether the nodes that are up and own keys all keep history. It also works after an interrupt.
func keepsHistory(ctx context.Context, c *client.Client) (bool, error) {
	ctx, cancel := past.WithGrace(ctx)
	defer cancel()

	nodes, err := c.Status(ctx)
	lacksHistory := func(n client.NodeStatus) bool {
		return n.Up && (n.Info.History.KeepMS == 0 || n.Info.Stream != nil) && (n.Expected > 0 || n.Info.Keys > 0)
	}
	return err == nil && !slices.ContainsFunc(nodes, lacksHistory), err
}
