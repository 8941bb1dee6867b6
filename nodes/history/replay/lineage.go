package replay

import (
	"fmt"
	"strconv"
	"strings"
	"time"

	"dht/events"
)

// An undo reverts the writes of a target, such as a command or a login, by storing the old values again under new
// versions. This file finds out which earlier write such a value came from, without comparing values.
//
// For that, the undo appends its target to the tag of its own [events.Author], which has the form KIND:TAG@LOGIN. One
// of these separators precedes the addition, and says what kind of target it is. A time in the addition is the one that
// the undo goes back to, in hexadecimal Unix milliseconds. Release 0.7.0 appended nothing.
const (
	revertsCommand = "=" // the target is a command; followed by its ID
	revertsWriter  = "-" // the target is a connection or [events.Anonymous]; followed by the time gone back to
	revertsLogin   = "+" // the target is only a login; followed by that time too
)

func isUndo(a events.Author) bool {
	kind := a.Command()
	return kind == events.KindUndo || kind == events.KindWebUndo
}

// Reverting returns the author that the undo command gives to its writes. target is the [Undo.Author] whose writes it
// reverts, and since is the time that it goes back to. The result has the same [CommandID] as command. A command that
// is not an undo is returned as it is.
func Reverting(command, target events.Author, since time.Time) events.Author {
	if !isUndo(command) {
		return command
	}

	var suffix string
	switch {
	case target.Command() != "":
		suffix = revertsCommand + CommandID(target)
	case target.Operation() != "", target == events.Anonymous:
		suffix = fmt.Sprintf("%s%x", revertsWriter, since.UnixMilli())
	default:
		suffix = fmt.Sprintf("%s%x", revertsLogin, since.UnixMilli())
	}
	operation, _, _ := splitReverted(command)
	return events.Author(operation + suffix).As(command.Login())
}

// splitReverted separates what [Reverting] has added from the kind and the tag of an author.
func splitReverted(a events.Author) (operation, separator, target string) {
	operation = string(a.Operation())
	i := strings.IndexAny(operation, revertsCommand+revertsWriter+revertsLogin)
	if i < 0 || !isUndo(a) {
		return operation, "", ""
	}
	return operation[:i], operation[i : i+1], operation[i+1:]
}

// lineage holds the writes of one key in the order of their versions, and links each undo to the write whose value it
// has brought back. For example, after the writes A, B and an undo of B, the undo links to A. The links from the last
// write thus lead to the writes whose value is current again.
type lineage []link

// link is one write of a lineage.
type link struct {
	author   events.Author
	marked   int64 // the time by which the first node had stored the write
	restored int   // for an undo, the index of the write that it brought back; otherwise, or if unknown, -1
}

// with adds the next write.
func (l lineage) with(author events.Author, marked int64) lineage {
	restored := -1
	if isUndo(author) && len(l) > 0 {
		restored = l.restoredBy(author)
	}
	return append(l, link{author, marked, restored})
}

// restoredBy returns the index of the write whose value undo has brought back, or -1 if that is unknown. undo is the
// author of the write that follows all of l. An undo reverts consecutive writes, and brings back the write just before
// them, as in [state.noteReplaced].
func (l lineage) restoredBy(undo events.Author) int {
	i := len(l) - 1
	if l[i].author.Operation() == undo.Operation() { // a retry
		return l[i].restored
	}

	_, separator, target := splitReverted(undo)
	switch separator {
	case "": // release 0.7.0 could revert only the last write
		return i - 1
	case revertsCommand:
		// Follow earlier undos back to a write of the command, and then skip all its consecutive writes.
		for i >= 0 && CommandID(l[i].author) != target {
			i = l[i].restored
		}
		for i >= 0 && CommandID(l[i].author) == target {
			i--
		}
		return i
	}

	// The suffix has only a time, and does not say whose writes were reverted. To find that author, follow the links
	// back to the last write that is not an undo.
	for i >= 0 && isUndo(l[i].author) {
		i = l[i].restored
	}
	since, err := strconv.ParseInt(target, 16, 64)
	if i < 0 || err != nil {
		return -1
	}

	// Skip that author's consecutive writes, but only back to since: the undo has left its earlier writes alone.
	writer := l[i].author
	reverted := func(a events.Author) bool { return a == writer }
	if separator == revertsLogin {
		reverted = func(a events.Author) bool { return standsFor(events.Author("").As(writer.Login()), a) }
	}
	for i >= 0 && l[i].marked > since && reverted(l[i].author) {
		i--
	}
	return i
}

// reinstated returns the indexes of the earlier writes whose value undos have made current again, the newest first.
func (l lineage) reinstated() (indexes []int) {
	for i := l[len(l)-1].restored; i >= 0; i = l[i].restored {
		indexes = append(indexes, i)
	}
	return indexes
}
