package keycmd

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"strconv"
	"time"

	"dht/client"
	"dht/client/cli/internal/app"
	"dht/events"
	"dht/events/util/prose"
)

// This file finds the operation that dht undo reverts; see [client.Operation]. An operation is the writes of one
// command. Writes that come from no command form an operation if one author has made them at about the same time. An
// operation lasts from its field RestoreTo, the time to which an undo goes back, until End.
//
// A search reads history backward, one stretch at a time, and collects mistakes: the operations that are not the
// routine work of a program. It also marks those that are likely to be real mistakes (Likely). Reading all of history
// can take long, so the search stops once it has probably found what the user wants; see [hasEnough].

// find returns the operation with an ID. It warns of its remainders: other operations that belong to the same mistake,
// and that the undo leaves in place.
func (f *undoFlags) find(ctx context.Context, a *app.App, c *client.Client, o client.RecentOptions,
	id string) (*client.Operation, error) {
	search, err := searchFor(ctx, a, c, o, id)
	if err != nil {
		return nil, err
	}
	// With --expiring, this search lists remainders that the one below does not.
	candidateRemainders := search.Mistakes

	// The ID may come from a list that was made without --expiring:
	//
	//  1. dht undo lists an operation that has keys with a TTL, and suggests a command with its ID and --expiring.
	//  2. The user runs that command. Because of the flag, the search sees more changes, and may group them into
	//     operations with other IDs.
	//  3. Only a search without the flag then finds the ID.
	if o.Expiring && search.Find(id) == nil {
		o.Expiring = false
		search, err = searchFor(ctx, a, c, o, id)
		if err != nil {
			return nil, err
		}
	}

	op := search.Find(id)
	if op == nil {
		noteListGaps(a, search.RecentChanges)
		if missing := slices.Sorted(maps.Keys(search.Missing)); len(missing) > 0 {
			return nil, fmt.Errorf("%w: history has no operation %s without %s; "+
				"repeat the command when all nodes are up, or list what can be undone now with dht undo",
				events.ErrRefused, id, prose.List(missing))
		}
		return nil, fmt.Errorf("%w: history has no operation %s; list them again with dht undo", events.ErrRefused, id)
	}

	for _, other := range candidateRemainders {
		if isRemainder(other, *op) {
			a.Cautionf("The same writer also %s. To undo that too: %s", describeOperation(other), f.command(a, other))
		}
	}
	return op, nil
}

// searchFor searches history until it has found the operation with an ID, or has ended.
func searchFor(ctx context.Context, a *app.App, c *client.Client, o client.RecentOptions,
	id string) (*client.MistakeSearch, error) {
	search, err := c.SearchMistakes(ctx, o)
	if err != nil {
		return nil, err
	}
	return search, searchUntil(a, search, func() bool { return search.Find(id) != nil })
}

// isRemainder reports whether other is a part of the same mistake that the undo of op leaves in place: both have the
// same author, they overlap in time, and other has keys that the undo does not cover. That happens because writes to
// keys that already had a TTL form an operation of their own, which only --expiring lists.
//
// The field Keys of an operation is empty if it has too many keys to list. Its Prefix then stands for them.
func isRemainder(other, op client.Operation) bool {
	simultaneous := other.RestoreTo.Before(op.End) && op.RestoreTo.Before(other.End)
	if other.ID == op.ID || other.Author != op.Author || !simultaneous {
		return false
	}
	if len(op.Keys) == 0 { // the undo takes the whole prefix
		return !bytes.HasPrefix(other.Prefix, op.Prefix)
	}

	isLeft := func(key []byte) bool {
		return !slices.ContainsFunc(op.Keys, func(own []byte) bool { return bytes.Equal(own, key) })
	}
	return len(other.Keys) == 0 || slices.ContainsFunc(other.Keys, isLeft)
}

// choose lists the likely mistakes, and on a terminal asks for one. It returns nil if none was chosen.
func (f *undoFlags) choose(ctx context.Context, a *app.App, c *client.Client,
	o client.RecentOptions) (*client.Operation, error) {
	// Unless --since asks for more, the first list may end at a recent mistake.
	listedBackTo := time.Now()
	if o.Since.IsZero() {
		found, err := searchBriefly(ctx, a, c, o)
		if err != nil {
			return nil, err
		}
		if op, err := f.offer(ctx, a, c, o, found); !errors.Is(err, errLookFurther) {
			return op, err
		}
		listedBackTo = found.Since
	}

	search, err := c.SearchMistakes(ctx, o)
	if err != nil {
		return nil, err
	}
	for {
		start := time.Now()
		err := searchUntil(a, search, func() bool {
			return search.Since.Before(listedBackTo) && hasEnough(search.RecentChanges, false, start, time.Since(start))
		})
		if err != nil {
			return nil, err
		}
		if op, err := f.offer(ctx, a, c, o, search); !errors.Is(err, errLookFurther) {
			return op, err
		}
	}
}

// searchBriefly is a search that ends after maxSpent, once it has found a recent mistake. The result cannot be
// continued.
func searchBriefly(ctx context.Context, a *app.App, c *client.Client,
	o client.RecentOptions) (*client.MistakeSearch, error) {
	start := time.Now()
	searchCtx, abandon := context.WithCancel(ctx)
	defer abandon()
	search, err := c.SearchMistakes(searchCtx, o)
	if err != nil {
		return nil, err
	}

	// One stretch can take longer than maxSpent. The timer then abandons it, and the result is the list before it.
	var previous client.MistakeSearch
	timer := time.AfterFunc(math.MaxInt64, abandon)
	defer timer.Stop()
	err = searchUntil(a, search, func() bool {
		timer.Stop()
		if hasEnough(search.RecentChanges, true, start, maxSpent) {
			previous = *search
			timer.Reset(maxSpent - time.Since(start))
		}
		return hasEnough(search.RecentChanges, true, start, time.Since(start))
	})
	switch {
	case err == nil, ctx.Err() != nil:
		return search, err
	case len(search.Truncated) == 0: // all was read before the timer fired
		return search, nil
	}
	return &previous, nil
}

// errLookFurther means that the user has asked for a list that goes further back.
var errLookFurther = errors.New("look further back")

// offer prints the list of a search, and on a terminal asks for an operation. It returns nil if it cannot ask.
func (f *undoFlags) offer(ctx context.Context, a *app.App, c *client.Client, o client.RecentOptions,
	search *client.MistakeSearch) (*client.Operation, error) {
	list := search.Mistakes
	if !search.Done { // only an unlikely mistake can lack its ID here; see hasEnough
		list = slices.DeleteFunc(slices.Clone(list), lacksID)
	}

	f.print(a, list)
	noteUnchecked(a, list, func(op client.Operation) events.Author { return op.Author })
	f.noteReach(a, search, o.Since)
	if len(list) == 0 || !a.CanPrompt() || !a.Out.Live() {
		return nil, a.Out.Err()
	}

	op, err := askForOperation(ctx, a, list, !search.Done)
	if op != nil && isCutOff(*op) && !search.Done { // read it to its start, or the undo would revert only a part
		return f.find(ctx, a, c, o, op.ID)
	}
	return op, err
}

// askForOperation returns the operation that the user chooses. If hasMore is set, the user may cause errLookFurther
// instead.
func askForOperation(ctx context.Context, a *app.App, ops []client.Operation, hasMore bool) (*client.Operation, error) {
	choices := "1"
	if len(ops) > 1 {
		choices += fmt.Sprint("-", len(ops))
	}
	if hasMore {
		choices += ", m for more"
	}

	for {
		answer, err := a.Ask(ctx, "undo which? ["+choices+", Enter for none] ")
		n, _ := strconv.Atoi(answer)
		switch {
		case err != nil:
			return nil, err
		case 1 <= n && n <= len(ops):
			return &ops[n-1], nil
		case answer == "m" && hasMore:
			return nil, errLookFurther
		case answer == "", answer == "n", answer == "q":
			return nil, fmt.Errorf("%w: nothing was undone", events.ErrRefused)
		}
	}
}

// searchUntil continues a search until it ends or has found enough, and shows its progress on a terminal.
func searchUntil(a *app.App, search *client.MistakeSearch, enough func() bool) error {
	defer showReading(a)()
	status := a.StatusLine()
	for {
		if err := search.Next(); err != nil || search.Done || enough() {
			return err
		}
		if a.Err.Live() {
			status("reading history… back to " + search.Since.Format(time.DateTime))
		}
	}
}

const (
	// minSearch is how long a search goes on even if it has found enough, since older mistakes of other authors may
	// still get on the list.
	minSearch = 2 * time.Second
	// maxSpent is how long it goes on at most if it has found a recent mistake, whose author is probably waiting.
	maxSpent = 3500 * time.Millisecond
)

// hasEnough reports whether a search that has taken the time spent may stop. There are two reasons to stop:
//
//   - the list is full of likely mistakes (list.More), and minSearch has passed;
//   - hurry is set, and the list has a recent mistake; see [foundAllFresh].
//
// In both cases it must also know the ID of each likely mistake.
func hasEnough(list client.RecentChanges, hurry bool, now time.Time, spent time.Duration) bool {
	full := list.More && spent > minSearch
	found := hurry && foundAllFresh(list, now, spent)
	mustGoOn := slices.ContainsFunc(list.Mistakes, func(op client.Operation) bool { return op.Likely && lacksID(op) })
	return (full || found) && !mustGoOn
}

// foundAllFresh reports whether a search has found a likely mistake of the last 15 minutes, and has looked long enough
// for further ones. list.Since is how far back it has come.
func foundAllFresh(list client.RecentChanges, now time.Time, spent time.Duration) bool {
	const fresh = 15 * time.Minute
	found := slices.ContainsFunc(list.Mistakes, func(op client.Operation) bool {
		return op.Likely && now.Sub(op.End) < fresh
	})
	sawAllFresh := now.Sub(list.Since) > fresh && spent > minSearch
	return found && (sawAllFresh || spent >= maxSpent)
}

// isCutOff reports whether an operation may have begun before the history that was read.
func isCutOff(op client.Operation) bool {
	return slices.ContainsFunc(op.Bursts, func(b client.Burst) bool { return b.Partial })
}

// lacksID reports whether the ID of an operation may change as the search goes on, because it depends on all keys. That
// of a command does not, so a large load is read whole only if the user chooses it.
func lacksID(op client.Operation) bool { return isCutOff(op) && op.Author.Command() == "" }
