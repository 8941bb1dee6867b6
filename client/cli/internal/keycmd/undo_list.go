package keycmd

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/dustin/go-humanize"

	"dht/client"
	"dht/client/cli/internal/app"
	"dht/client/cli/internal/term"
	"dht/events/util/prose"
	"dht/nodes/history/replay"
)

// This file prints the operations that dht undo offers to revert. An operation is the writes of one command or author,
// and consists of bursts, which are groups of changes with one action; see [client.Operation].

// operationJSON is one line of the list that dht undo --json prints when it is given no ID.
type operationJSON struct {
	ID    string    `json:"id"`
	Time  time.Time `json:"time"`
	Count int       `json:"count"`
	authorJSON
	Superseded bool        `json:"superseded,omitempty"`
	Undo       string      `json:"undo"`
	Changes    []burstJSON `json:"changes"`
}

// print lists the operations: numbered if the user is about to choose one, and otherwise each with its command. It
// returns no error, because a.Out records a failed write.
func (f *undoFlags) print(a *app.App, list []client.Operation) {
	now := time.Now()
	columns := authorColumns(list)

	for i, op := range list {
		text := formatRecent(op.End, now) + "  " + columns[i] + describeOperation(op)
		switch {
		case a.JSON:
			j := operationJSON{
				ID:         op.ID,
				Time:       op.End,
				Count:      op.Count,
				Superseded: op.Superseded,
				authorJSON: newAuthorJSON(op.Author),
				Undo:       f.command(a, op),
			}
			for _, b := range op.Bursts {
				j.Changes = append(j.Changes, newBurstJSON(b, f.burstCommand(a, b)))
			}
			_ = a.PrintJSON(j)
		case a.CanPrompt() && a.Out.Live():
			fmt.Fprintf(a.Out, "%d  %s\n", i+1, text)
		default:
			fmt.Fprintf(a.Out, "%s\n  %s\n", text, f.command(a, op))
		}
	}
}

// authorColumns returns two aligned columns for each operation, each followed by a gap: the author's login, and the
// kind of author, such as "dht delete". It leaves out a column that is empty for all operations.
func authorColumns(list []client.Operation) []string {
	var loginWidth, kindWidth int
	for _, op := range list {
		login, kind := shownAuthor(op.Author)
		loginWidth = max(loginWidth, len(login))
		kindWidth = max(kindWidth, len(kind))
	}

	pad := func(text string, width int) string {
		if width == 0 {
			return ""
		}
		return fmt.Sprintf("%-*s  ", width, cmp.Or(text, "-"))
	}
	var rows []string
	for _, op := range list {
		login, kind := shownAuthor(op.Author)
		rows = append(rows, pad(login, loginWidth)+pad(kind, kindWidth))
	}
	return rows
}

// command returns the command line that undoes op.
func (f *undoFlags) command(a *app.App, op client.Operation) string {
	expiring := slices.ContainsFunc(op.Bursts, func(b client.Burst) bool { return b.Expiring })
	return undoSearchCommand(a, f.prefix, f.expiring || expiring, op.ID)
}

// burstCommand returns the command line that undoes b. If b is part of an operation, that is dht undo with the
// operation's ID, which reverts only the writes of one author. Otherwise it is a restore, which cannot tell authors
// apart.
func (f *undoFlags) burstCommand(a *app.App, b client.Burst) string {
	if b.OperationID == "" {
		return burstRestoreCommand(a, b)
	}
	return undoSearchCommand(a, f.prefix, f.expiring || b.Expiring, b.OperationID)
}

// describeOperation returns a text such as "deleted 5 keys under a/".
func describeOperation(op client.Operation) string {
	text := fmt.Sprintf("%s %s", op.Bursts[0].Action, describeBurst(op.Bursts[0]))
	if len(op.Bursts) > 1 {
		// describeBurst adds the following two notes by itself, but describeBursts does not.
		text = describeBursts(op.Bursts)
		if slices.ContainsFunc(op.Bursts, func(b client.Burst) bool { return b.Expiring }) {
			text += " (TTL)"
		}
		if isCutOff(op) {
			text += " (may have begun earlier)"
		}
	}
	if op.Superseded {
		text += " (undone or overwritten)"
	}
	return text
}

// describeBursts returns a text such as "changed 3 and created 5 keys: a/, b/".
func describeBursts(bursts []client.Burst) string {
	const maxPlaces = 4

	counts := map[client.BurstAction]int64{}
	var places []string
	for _, b := range bursts {
		counts[b.Action] += int64(b.Count)
		if len(b.Prefix) > 0 {
			places = append(places, term.Legible(b.Prefix))
		} else {
			places = append(places, "…")
		}
	}
	slices.Sort(places)
	places = slices.Compact(places)
	if len(places) > maxPlaces {
		places = append(places[:maxPlaces], "…")
	}

	var actions []string
	var noun string // follows the last count
	for _, action := range []client.BurstAction{client.BurstDeleted, client.BurstChanged, client.BurstCreated} {
		if n := counts[action]; n > 0 {
			actions = append(actions, fmt.Sprintf("%s %s", action, humanize.Comma(n)))
			noun = prose.Form(int(n), "key", "keys")
		}
	}
	return prose.List(actions) + " " + noun + ": " + strings.Join(places, ", ")
}

// noteReach tells the user how far back the search went, and how to see more. requested is the time of --since, or
// zero.
//
// search.Mistakes are the listed operations, ranked by how likely each is to be a mistake. search.More means that the
// list is full, and holds only likely mistakes. A full list without More also has less likely ones.
func (f *undoFlags) noteReach(a *app.App, search *client.MistakeSearch, requested time.Time) {
	if len(search.Mistakes) == 0 {
		a.Notef("nothing to undo; dht history --expiring also lists routine work and all keys with a TTL")
		a.NoteWildcard(f.prefix)
	}

	reach := "looked back to " + search.Since.Format(time.DateTime)
	switch {
	case search.More, search.Done && search.Bounded:
		// The list is full of likely mistakes, or the search had to give up although there is older history.
		noteIncomplete(a, reach+"; there may be more: narrow the search with --prefix")
	case !search.Done:
		// The search could go on. It was stopped because it had probably found enough.
		noteIncomplete(a, reach+": pass --since with an earlier time to look further")
	case len(search.Truncated) > 0, search.Since.UnixMilli() == requested.UnixMilli():
		// The search has reached the requested time, or some node lacks its older history, which noteListGaps reports.
		// In both cases the cluster's history may go back further.
		a.Notef("%s", reach)
	default:
		a.Notef("%s, where history begins", reach)
	}
	if len(search.Mistakes) == replay.MaxMistakes && !search.More {
		a.Notef("these are the likeliest mistakes: to find another, pass --prefix")
	}
	noteListGaps(a, search.RecentChanges)
}
