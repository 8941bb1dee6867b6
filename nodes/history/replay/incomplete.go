package replay

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"dht/events"
	"dht/events/util/prose"
	"dht/nodes/history"
	"dht/nodes/placement"
)

// A search sees only the writes on the nodes that answer. The keys, the prefix and the count of an operation describe
// those writes, and cannot show whether there were more. This file decides that from the nodes that the search lacks.

// incomplete returns why the search may have missed some of an author's writes between two times, or nil.
func (s *recentScan) incomplete(author events.Author, from, to int64) error {
	absent := s.absent(from, to)
	if len(absent) == 0 || isForOneKey(author) {
		return nil
	}

	nodes := neededNodes(s.layouts(), from, to, s.options.Prefix, absent)
	if len(nodes) == 0 {
		return nil
	}

	needed := map[string]error{}
	for _, node := range nodes {
		needed[node] = absent[node]
		if !slices.Contains(s.cluster.Nodes, node) {
			needed[node] = fmt.Errorf("%w, and the rest needs its data, with a cluster file that lists it",
				absent[node])
		}
	}
	return fmt.Errorf("the undo may be incomplete without the history of %s: %w", prose.List(nodes), causes(needed))
}

// neededNodes returns, in order, the absent nodes without which a write between two times may go unnoticed. A node
// counts only if it could own a key with prefix then, and too few other owners have answered.
func neededNodes(layouts map[string][]history.Layout, from, to int64, prefix []byte, absent map[string]error) []string {
	nodes := slices.Sorted(maps.Keys(absent))
	if len(nodes) == 0 {
		return nil
	}

	used, err := placement.ParseAll(mapsDuring(layouts, from, to))
	if err != nil || len(used) == 0 {
		return nodes
	}
	return used[0].Needs(prefix, used[1:]).Blocking(nodes)
}

// absent returns the nodes whose history between two times has not been read, and why.
func (s *recentScan) absent(from, to int64) map[string]error {
	absent := maps.Clone(s.missing)
	for _, t := range s.all {
		switch {
		case t.err != nil && t.reached.Earliest > from:
			absent[t.node] = t.err
		case t.first.Since > to:
			absent[t.node] = tooEarlyError{t.node, t.first.Since}
		}
	}
	return absent
}

// oneKeyMark replaces the first random digit in the tag of a command that can write only one key. It is no hexadecimal
// digit, so no other tag has it.
const (
	oneKeyMark   = "k"
	timeDigits   = 8 // precede it; see [events.NewCommand]
	randomDigits = 7 // follow it
)

// ForOneKey returns the author of a command, with the mark that it writes only one key. A search that finds that key
// has found all of the command, whichever nodes are down.
func ForOneKey(command events.Author) events.Author {
	kind, tag, _ := strings.Cut(string(command.Operation()), ":")
	if command.Command() == "" || len(tag) <= timeDigits {
		return command
	}
	return events.Author(kind + ":" + tag[:timeDigits] + oneKeyMark + tag[timeDigits+1:]).As(command.Login())
}

// isForOneKey requires the exact form of [ForOneKey], because a client may choose any tag, such as "cleanup-keys".
func isForOneKey(a events.Author) bool {
	_, tag, _ := strings.Cut(string(a.Operation()), ":")
	began, random, _ := strings.Cut(tag, oneKeyMark)
	isHex := strings.Trim(began+random, "0123456789abcdef") == ""
	return isHex && len(began) == timeDigits && len(random) == randomDigits
}
