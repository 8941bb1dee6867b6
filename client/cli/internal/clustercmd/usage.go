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
	"dht/nodes/placement"
)

// usage are what nodes hold; nil where nobody was asked.
type usage struct {
	nodes      map[string]*amount        // by their names; who is down is not in it
	pinned     map[string]amount         // what of it begins with a prefix of a rule, or moves by its hash tag
	moves      map[placement.Move]amount // of those; nil where they could not be counted
	incomplete bool                      // some keys may be on none of nodes
}

type amount struct {
	Keys  int   `json:"keys"`
	Bytes int64 `json:"bytes"`
}

// measureUsage is what nodes hold. The keys that begin with a prefix of a rule are counted one by one,
// where a change moves any: how many there are the rules do not say.
func measureUsage(ctx context.Context, c *client.Client, nodes []client.NodeStatus, before *placement.Map,
	change *placement.Change) *usage {
	h := &usage{nodes: map[string]*amount{}, pinned: map[string]amount{}, moves: map[placement.Move]amount{}}
	for _, n := range nodes {
		if n.Up {
			h.nodes[n.Name] = &amount{n.Info.Keys, n.Info.Bytes}
		}
	}
	isDown := func(name string) bool { return h.nodes[name] == nil }
	down := slices.DeleteFunc(before.Names(nil), func(name string) bool { return !isDown(name) })
	h.incomplete = len(down) >= max(1, int(before.Copies()))
	if len(change.Moves) == 0 {
		return h
	}
	prefixes := change.Prefixes
	if change.Tagged { // a tag can be anywhere in a key
		prefixes = []string{""}
	}
	for i, prefix := range prefixes {
		if slices.ContainsFunc(prefixes[:i], func(p string) bool { return strings.HasPrefix(prefix, p) }) {
			continue // they are among those
		}
		for name := range h.nodes {
			for key, err := range c.Keys(ctx, name, []byte(prefix)) {
				if err != nil { // the change may be what helps against that
					h.moves = nil
					return h
				}
				h.count(key, before, change)
			}
		}
	}
	return h
}

// count takes a key that a node holds. Of several that do only one counts for what moves.
func (h *usage) count(key client.Key, before *placement.Map, change *placement.Change) {
	hasPrefix := func(p string) bool { return strings.HasPrefix(string(key.Key), p) }
	if !slices.ContainsFunc(change.Prefixes, hasPrefix) && placement.Tag(key.Key) == nil {
		return
	}
	size := amount{1, int64(len(key.Key)) + key.Bytes}
	h.pinned[key.Node] = h.pinned[key.Node].plus(size)
	owners := before.Names(before.Owners(key.Key, nil))
	first := slices.IndexFunc(owners, func(name string) bool { return h.nodes[name] != nil })
	if first < 0 || owners[first] != key.Node {
		return
	}
	for _, m := range change.Of(key.Key) {
		h.moves[m] = h.moves[m].plus(size)
	}
}

// moveSizes is how much each move of a change is: counted where it is of keys with a prefix, else
// estimated by the rules. It is nil where nobody knows of any, and one is where nobody knows of that.
func (h *usage) moveSizes(c placement.Change) (list []*amount) {
	if h == nil || h.moves == nil {
		return nil
	}
	for _, m := range c.Moves {
		if m.Prefix != "" || m.Tagged {
			list = append(list, h.countedMove(m))
			continue
		}
		held, share := h.hashedUsage(c, m.From)
		if share == 0 {
			return nil
		}
		about := held.times(app.Float(m.Share) / share)
		list = append(list, &about)
	}
	return list
}

// countedMove is how much a move of keys with a prefix is; nil where those who may hold them are down.
func (h *usage) countedMove(m placement.Move) *amount {
	if h.incomplete && h.nodes[m.From] == nil {
		return nil
	}
	counted := h.moves[placement.Move{Prefix: m.Prefix, Tagged: m.Tagged, From: m.From, To: m.To}]
	return &counted
}

// ofNode is what a node holds; nil where nobody knows.
func (h *usage) ofNode(node string) *amount {
	if h == nil {
		return nil
	}
	return h.nodes[node]
}

// hashedUsage is what a node holds of the keys that no prefix claims, and which share of them that is; of
// all nodes together where it is down, or a copy is new.
func (h *usage) hashedUsage(c placement.Change, node string) (sum amount, share float64) {
	for _, n := range c.Nodes {
		held := h.nodes[n.Name]
		if held == nil || n.Before == nil {
			continue
		}
		others := held.plus(h.pinned[n.Name].times(-1))
		if n.Name == node {
			return others, app.Float(n.Before.Share)
		}
		sum, share = sum.plus(others), share+app.Float(n.Before.Share)
	}
	return sum, share
}

// total adds up what is known.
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

// estimate is an estimate in words, with no more digits than it is worth.
func (a *amount) estimate() string {
	if a == nil {
		return "?"
	}
	unit := 1
	for a.Keys/unit >= 100 {
		unit *= 10
	}
	keys, noun := (a.Keys+unit/2)/unit*unit, "keys"
	if keys == 1 {
		noun = "key"
	}
	return fmt.Sprintf("%s %s, %s", humanize.Comma(int64(keys)), noun, humanize.Bytes(uint64(a.Bytes)))
}

// cells are what a node holds, for a table.
func (h *usage) cells(n placement.NodeChange) []string {
	switch held := h.nodes[n.Name]; {
	case held != nil:
		return []string{humanize.Comma(int64(held.Keys)), humanize.Bytes(uint64(held.Bytes))}
	case n.Before == nil: // it joins
		return []string{"", ""}
	}
	return []string{"down", ""}
}
