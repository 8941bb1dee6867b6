package clustercmd

import (
	"context"
	"fmt"
	"math"
	"slices"
	"strings"

	"github.com/dustin/go-humanize"

	"dht/client"
	"dht/client/cli/internal/app"
	"dht/events"
	"dht/nodes/placement"
)

// usage describes what the nodes store, in order to estimate how much a change of the map moves. A nil *usage means
// that they were not queried.
//
// A move is the transfer of some keys from one node to another. Most keys are placed by their hash, so a move takes a
// known share of them, and its size follows from the nodes' totals. Other keys are "pinned". A key is pinned if a
// prefix rule places it, or if it has a hash tag and the change turns hash tags on or off. The number of pinned keys
// depends on the data, so they are listed and counted. A move of pinned keys has a Prefix, or is Tagged.
type usage struct {
	nodes      map[string]*amount        // by name; omits nodes that are down
	pinned     map[string]amount         // the part that is placed by a prefix rule or hash tag
	moves      map[placement.Move]amount // moves of pinned keys; nil if counting failed
	disks      map[string]events.Disk    // by name, also of joining nodes
	incomplete bool                      // some keys may be only on nodes that are down
}

type amount struct {
	Keys  int   `json:"keys"`
	Bytes int64 `json:"bytes"`
}

// measureUsage returns what the nodes store. If the change moves keys, those that match a prefix rule are listed and
// counted, because their number cannot be derived from the rules.
func measureUsage(ctx context.Context, c *client.Client, nodes []client.NodeStatus, before *placement.Map,
	change *placement.Change) *usage {
	u := &usage{nodes: map[string]*amount{}, pinned: map[string]amount{}, moves: map[placement.Move]amount{},
		disks: map[string]events.Disk{}}
	for _, n := range nodes {
		if n.Up {
			u.nodes[n.Name] = &amount{n.Info.Keys, n.Info.Bytes}
			u.disks[n.Name] = n.Info.Disk
		}
	}

	// A key has no reachable copy only if as many nodes are down as there are copies. With copies = "every-match",
	// which is a negative number, one node is enough.
	isDown := func(name string) bool { return u.nodes[name] == nil }
	down := slices.DeleteFunc(before.Names(nil),
		func(name string) bool { return !isDown(name) || before.StoresNothing(name) })
	u.incomplete = len(down) >= max(1, int(before.Copies()))

	if len(change.Moves) == 0 {
		return u
	}

	prefixes := change.Prefixes
	if change.Tagged { // a tag can be anywhere in a key
		prefixes = []string{""}
	}
	for i, prefix := range prefixes {
		if slices.ContainsFunc(prefixes[:i], func(p string) bool { return strings.HasPrefix(prefix, p) }) {
			continue // covered by an earlier prefix
		}
		for name := range u.nodes {
			for key, err := range c.Keys(ctx, name, []byte(prefix)) {
				if err != nil { // not fatal: the change may be meant to fix this
					u.moves = nil
					return u
				}
				u.count(key, before, change)
			}
		}
	}
	return u
}

// count adds one listed copy of a key to u, if the key is pinned. Every copy counts toward its node's pinned amount.
// Only the copy on the key's first running owner counts toward the moves, so that each key counts there once.
func (u *usage) count(key client.Key, before *placement.Map, change *placement.Change) {
	hasPrefix := func(p string) bool { return strings.HasPrefix(string(key.Key), p) }
	if !slices.ContainsFunc(change.Prefixes, hasPrefix) && placement.Tag(key.Key) == nil {
		return
	}

	size := amount{1, int64(len(key.Key)) + key.Bytes}
	u.pinned[key.Node] = u.pinned[key.Node].plus(size)

	owners := before.Names(before.Owners(key.Key, nil))
	first := slices.IndexFunc(owners, func(name string) bool { return u.nodes[name] != nil })
	if first < 0 || owners[first] != key.Node {
		return
	}
	for _, m := range change.Of(key.Key) {
		u.moves[m] = u.moves[m].plus(size)
	}
}

// moveSizes returns the size of each move: counted for pinned keys, and estimated from the rules for the others. An
// element is nil if that size is unknown, and the slice is nil if all are.
func (u *usage) moveSizes(c placement.Change) (list []*amount) {
	if u == nil || u.moves == nil {
		return nil
	}
	for _, m := range c.Moves {
		if m.Prefix != "" || m.Tagged {
			list = append(list, u.countedMove(m))
			continue
		}

		// Estimate the move from the unpinned keys that its source holds. For example, if a node has 1/2 of all keys,
		// and 1/6 of all keys move from it, then a third of what it holds moves.
		held, share := u.hashedUsage(c, m.From)
		// The nodes that were measured have no share of the keys, so there is nothing to scale.
		if share == 0 {
			return nil
		}
		about := held.times(app.Float(m.Share) / share)
		list = append(list, &about)
	}
	return list
}

// countedMove returns the size of a move of pinned keys, or nil if the nodes that may store them are down.
func (u *usage) countedMove(m placement.Move) *amount {
	if u.incomplete && u.nodes[m.From] == nil {
		return nil
	}
	// The keys of u.moves have no Share.
	counted := u.moves[placement.Move{Prefix: m.Prefix, Tagged: m.Tagged, From: m.From, To: m.To}]
	return &counted
}

// ofNode returns what a node stores, or nil if that is unknown.
func (u *usage) ofNode(node string) *amount {
	if u == nil {
		return nil
	}
	return u.nodes[node]
}

// hashedUsage returns the amount of unpinned keys on a node, and the node's share of such keys before the change. If
// the node is down, or is "" because the move adds a copy, it returns the sums over all running nodes instead. The
// ratio of the two results is what matters: it estimates the size of all unpinned keys.
func (u *usage) hashedUsage(c placement.Change, node string) (sum amount, share float64) {
	for _, n := range c.Nodes {
		held := u.nodes[n.Name]
		if held == nil || n.Before == nil {
			continue
		}
		// Subtract the pinned keys.
		others := held.plus(u.pinned[n.Name].times(-1))
		if n.Name == node {
			return others, app.Float(n.Before.Share)
		}
		sum = sum.plus(others)
		share += app.Float(n.Before.Share)
	}
	return sum, share
}

// total sums the known amounts.
func total(list []*amount) (sum amount) {
	for _, a := range list {
		if a != nil {
			sum = sum.plus(*a)
		}
	}
	return sum
}

func (a amount) plus(b amount) amount { return amount{a.Keys + b.Keys, a.Bytes + b.Bytes} }

func (a amount) times(f float64) amount {
	return amount{int(math.Round(float64(a.Keys) * f)), int64(math.Round(float64(a.Bytes) * f))}
}

// estimate formats a with the key count rounded to two significant digits.
func (a *amount) estimate() string {
	if a == nil {
		return "?"
	}
	unit := 1
	for a.Keys/unit >= 100 {
		unit *= 10
	}
	keys := (a.Keys + unit/2) / unit * unit
	noun := "keys"
	if keys == 1 {
		noun = "key"
	}
	return fmt.Sprintf("%s %s, %s", humanize.Comma(int64(keys)), noun, humanize.Bytes(uint64(a.Bytes)))
}

// cells returns the KEYS and DATA cells of a node's row.
func (u *usage) cells(n placement.NodeChange) []string {
	switch held := u.nodes[n.Name]; {
	case held != nil:
		return []string{humanize.Comma(int64(held.Keys)), humanize.Bytes(uint64(held.Bytes))}
	case n.Before == nil: // a joining node
		return []string{"", ""}
	}
	return []string{"down", ""}
}
