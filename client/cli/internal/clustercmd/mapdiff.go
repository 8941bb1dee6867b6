package clustercmd

import (
	"cmp"
	"fmt"
	"math/big"
	"slices"
	"strconv"

	"dht/client/cli/internal/app"
	"dht/configs"
	"dht/events"
	"dht/events/util/prose"
	"dht/nodes/placement"
)

// This file shows the difference between two cluster maps, as tables or as JSON. A share is a fraction of all keys, and
// a move is the transfer of a share from one node to another; see [placement.Change]. The parameter stored is what the
// nodes store at present. It is nil if they were not queried, and key counts and sizes are then left out. Its methods
// shortages, ofNode and moveSizes accept a nil receiver, and then return nil.
//
// A move without From adds a copy of its keys, and one without To removes a copy. Most moves concern keys that are
// placed by their hash. A move with a Prefix concerns only the keys of a prefix rule. A Tagged move concerns only keys
// with a hash tag such as {u1}, and occurs when hash_tags is turned on or off. The rules do not show how many keys have
// a prefix or a tag.

type changeJSON struct {
	Before   mapJSON          `json:"before"`
	After    mapJSON          `json:"after"`
	Exact    bool             `json:"exact"`
	Nodes    []nodeChangeJSON `json:"nodes"`
	Moves    []moveJSON       `json:"moves"`
	Stranded []string         `json:"stranded,omitempty"` // removed nodes that may hold the only copy
	NoSpace  []shortage       `json:"no_space,omitempty"`
}

type mapJSON struct {
	Name     string        `json:"name"`
	Epoch    uint64        `json:"epoch"`
	Copies   events.Copies `json:"copies"`
	HashTags bool          `json:"hash_tags,omitempty"`
}

type nodeChangeJSON struct {
	Name    string     `json:"name"`
	Before  *shareJSON `json:"before,omitempty"`
	After   *shareJSON `json:"after,omitempty"`
	*amount            // stored now; omitted if not queried or down
}

type shareJSON struct {
	Rule  string  `json:"rule"`
	Share float64 `json:"share"`
}

type moveJSON struct {
	Prefix  string  `json:"prefix,omitempty"`
	Tagged  bool    `json:"tagged,omitempty"` // only keys with a hash tag
	From    string  `json:"from,omitempty"`
	To      string  `json:"to,omitempty"`
	Share   float64 `json:"share"`
	*amount         // estimated; omitted if unknown
}

// compareFiles shows what applying wanted would change in a cluster that uses the file other. It then returns an error
// if the map of wanted may not follow the map of other.
func compareFiles(a *app.App, wanted *configs.Config, other string) error {
	config, err := configs.Load(other)
	if err != nil {
		return err
	}
	before, err := config.Map()
	if err != nil {
		return err
	}
	after, err := wanted.Map()
	if err != nil {
		return err
	}

	if err := showChange(a, before, after, placement.Compare(before, after), nil); err != nil {
		return err
	}
	return wanted.Follows(before)
}

// showChange shows how a change moves keys. If stored is not nil, it includes key counts and sizes.
func showChange(a *app.App, before, after *placement.Map, change placement.Change, stored *usage) error {
	defer warnAvailability(a, before, after, threeCopiesRemedy) // below the tables, and next to the question

	if a.JSON {
		return a.PrintJSON(newChangeJSON(before, after, change, stored))
	}
	drawChange(a, before, after, change, stored)
	noteIdleWeights(a, after)
	return nil
}

const threeCopiesRemedy = "keep three copies on three machines"

// warnAvailability warns if keys are less available under after than under before. remedy says how to keep them
// available while one node is down.
func warnAvailability(a *app.App, before, after *placement.Map, remedy string) {
	if loss := availabilityLoss(before, after, remedy); loss != "" {
		fmt.Fprintln(a.Err, a.Err.Warn("Warning:"), loss) // also with --quiet
	}
}

// availabilityLoss returns the sentence of [warnAvailability], or "" if nothing is lost.
func availabilityLoss(before, after *placement.Map, remedy string) string {
	needed := neededNodes(after)
	// The same nodes may be needed, but by more keys. Take two nodes that go from one copy to two: each was needed for
	// its own keys, and is now needed for all.
	neededByMoreKeys := before.Copies() == 1 && after.Copies() != 1 && len(needed) > 1

	switch spare := placement.Spare(after.Copies()); {
	case len(needed) > len(neededNodes(before)) || neededByMoreKeys:
		return fmt.Sprintf("Keys will be unavailable whenever %s is off; to avoid that, %s.", prose.AnyOf(needed), remedy)
	case spare < placement.Spare(before.Copies()):
		return fmt.Sprintf("Keys will be unavailable whenever %d of their nodes are off; to avoid that, keep %s copies.",
			spare+1, before.Copies())
	}
	return ""
}

// neededNodes returns the nodes whose failure alone makes some key unavailable.
func neededNodes(m *placement.Map) []string {
	noEarlierMaps := []*placement.Map{}  // nil would mean that they are unknown
	needs := m.Needs(nil, noEarlierMaps) // for keys with any prefix
	return slices.DeleteFunc(m.Names(nil), func(name string) bool { return needs.Tolerates([]string{name}) })
}

func newChangeJSON(before, after *placement.Map, c placement.Change, stored *usage) changeJSON {
	out := changeJSON{
		Before: mapJSON{before.Name(), before.Epoch(), before.Copies(), before.HashTags()},
		After:  mapJSON{after.Name(), after.Epoch(), after.Copies(), after.HashTags()},
		Exact:  c.Exact, Moves: []moveJSON{}, NoSpace: stored.shortages(c)}

	kept := func(n *placement.NodeShare) *shareJSON {
		if n == nil {
			return nil
		}
		return &shareJSON{n.Rule, app.Float(n.Share)}
	}
	for _, n := range c.Nodes {
		out.Nodes = append(out.Nodes, nodeChangeJSON{n.Name, kept(n.Before), kept(n.After), stored.ofNode(n.Name)})
	}

	sizes := stored.moveSizes(c)
	for i, m := range c.Moves {
		out.Moves = append(out.Moves, moveJSON{Prefix: m.Prefix, Tagged: m.Tagged, From: m.From, To: m.To,
			Share: app.Float(m.Share)})
		if sizes != nil {
			out.Moves[i].amount = sizes[i]
		}
	}

	for _, n := range c.Stranded {
		out.Stranded = append(out.Stranded, n.Name)
	}
	return out
}

func drawChange(a *app.App, before, after *placement.Map, c placement.Change, stored *usage) {
	fmt.Fprintf(a.Out, "%s, epoch %s, copies = %s%s\n\n", a.Out.Bold(transition(before.Name(), after.Name())),
		transition(before.Epoch(), after.Epoch()), transition(before.Copies(), after.Copies()), hashTagsText(before, after))

	head := []string{"NODE", "RULE", "BEFORE", "AFTER", ""}
	if stored != nil {
		head = slices.Insert(head, 2, "KEYS", "DATA")
	}

	var rows [][]string
	prefixes := false
	for _, n := range c.Nodes {
		row := nodeChangeRow(a, n, c.Exact)
		if stored != nil {
			row = slices.Insert(row, 2, stored.cells(n)...)
		}
		rows = append(rows, row)
		hadPrefix := n.Before != nil && n.Before.Prefix
		hasPrefix := n.After != nil && n.After.Prefix
		prefixes = prefixes || hadPrefix || hasPrefix
	}
	a.Out.Table(head, rows)
	fmt.Fprintln(a.Out)

	if len(c.Moves) > 0 {
		drawMoves(a, c, prefixes, stored)
	}

	notes := changeNotes(a, before, after, c, stored)
	if prefixes {
		notes = append(notes, prefixNote(after))
	}
	if len(c.Moves) > 0 && len(notes) > 0 {
		fmt.Fprintln(a.Out)
	}
	for _, note := range notes {
		fmt.Fprintln(a.Out, note)
	}
}

// changeNotes returns the notes to print below the tables.
func changeNotes(a *app.App, before, after *placement.Map, c placement.Change, stored *usage) (notes []string) {
	switch copies := before.Copies(); {
	case len(c.Moves) == 0 && len(c.Stranded) == 0:
		notes = append(notes, "No keys need to move.")
	case len(c.Moves) > 1 && copies == after.Copies() && copies != events.EveryMatch:
		// A total is a fraction of all copies, so both maps must have the same number of copies. "every-match" has no
		// fixed number.
		notes = totalNote(c, copies, stored)
	}

	if c.Tagged {
		notes = append(notes, "Keys that contain a {tag} may get new owners, because hash_tags changes.")
	}
	if more := len(c.Moves) - maxMoves; more > 0 {
		notes = append(notes, fmt.Sprintf("%s not shown: --json lists all.", app.Plural(more, "more move")))
	}
	if slices.Contains(stored.moveSizes(c), nil) {
		notes = append(notes, "A size is shown as ? if the nodes that may store those keys are down.")
	}

	// Stranded nodes leave the cluster, and may hold the only copies of some keys. ofNode is nil for a node that is
	// down.
	for _, n := range c.Stranded {
		if stored != nil && stored.ofNode(n.Name) == nil {
			notes = append(notes, fmt.Sprintf("%s is down, so keys that are stored only there will be lost.", n.Name))
			continue
		}
		if after.GaveUp(n.Name) {
			notes = append(notes, n.Name+" does not serve, so keys that are stored only there will be lost.")
			continue
		}
		notes = append(notes, fmt.Sprintf("%s leaves with %s: keep it running until they have moved.", n.Name,
			a.Out.Bad(describeShare(n, c.Exact))))
	}

	if !c.Exact {
		notes = append(notes, "Estimated from random keys: there are too many cases to count exactly.")
	}
	return notes
}

// totalNote sums up the moves. Normally it gives the share that moves, counting only keys that are placed by their
// hash, and adds the total size if that is known. A share cannot describe the moves of prefixes or hash tags. So if
// there are such moves and the sizes are known, it gives only the total size.
func totalNote(c placement.Change, copies events.Copies, stored *usage) []string {
	sizes := stored.moveSizes(c)
	size := total(sizes)
	dependsOnData := len(c.Prefixes) > 0 || c.Tagged // so no share describes all moves
	if dependsOnData && sizes != nil && !slices.Contains(sizes, nil) {
		return []string{"In total, about " + size.estimate() + " will move."}
	}

	share := new(big.Rat)
	for _, m := range c.Moves {
		if m.Prefix == "" && !m.Tagged {
			share.Add(share, m.Share)
		}
	}
	if share.Sign() == 0 {
		return nil
	}

	what := "keys"
	if copies > 1 { // each move transfers one copy of its keys
		what = "copies"
		share.Quo(share, big.NewRat(int64(copies), 1))
	}

	text := fmt.Sprintf("In total, %s of the %s will move", fraction(share, c.Exact), what)
	if sizes != nil {
		text += ": about " + size.estimate()
	}
	return []string{text + "."}
}

// transition formats a setting as "before → after", or as one value if it is unchanged.
func transition[T comparable](before, after T) string {
	if before == after {
		return fmt.Sprint(after)
	}
	return fmt.Sprint(before) + " → " + fmt.Sprint(after)
}

// hashTagsText continues a heading with the hash_tags setting, if either map has it.
func hashTagsText(before, after *placement.Map) string {
	if !before.HashTags() && !after.HashTags() {
		return ""
	}
	return ", hash_tags = " + transition(before.HashTags(), after.HashTags())
}

// movedKeys describes the keys that a move applies to.
func movedKeys(m placement.Move) string {
	switch {
	case m.Prefix != "" && m.Tagged:
		return "prefix " + strconv.Quote(m.Prefix) + " with a {tag}"
	case m.Prefix != "":
		return "prefix " + strconv.Quote(m.Prefix)
	case m.Tagged:
		return "with a {tag}"
	}
	return "others"
}

// nodeChangeRow returns the table row of a node.
func nodeChangeRow(a *app.App, n placement.NodeChange, exact bool) []string {
	before, after := n.Before, n.After
	switch {
	case before == nil:
		return []string{n.Name, after.Rule, "", shareCell(after, exact), a.Out.Good("joins")}
	case after == nil:
		return []string{n.Name, before.Rule, shareCell(before, exact), "", a.Out.Warn("leaves")}
	case before.Rule != after.Rule:
		return []string{n.Name, after.Rule, shareCell(before, exact), shareCell(after, exact), "was " + before.Rule}
	}
	return []string{n.Name, after.Rule, shareCell(before, exact), shareCell(after, exact), ""}
}

func shareCell(n *placement.NodeShare, exact bool) string {
	if n.Prefix {
		return "its prefix"
	}
	return fraction(n.Share, exact)
}

// describeShare describes a node's share of the keys, for use in a sentence.
func describeShare(n placement.NodeShare, exact bool) string {
	if n.Prefix {
		return "the keys of " + n.Rule
	}
	return fraction(n.Share, exact) + " of all keys"
}

const maxMoves = 20 // rows in the table of moves

// drawMoves prints the table of moves. prefixes reports that some node has a prefix rule.
func drawMoves(a *app.App, c placement.Change, prefixes bool, stored *usage) {
	head := []string{"FROM", "TO", "SHARE"}
	isCopyOrDelete := func(m placement.Move) bool { return m.From == "" || m.To == "" }
	withAction := slices.ContainsFunc(c.Moves, isCopyOrDelete)
	if withAction {
		head = slices.Insert(head, 0, "ACTION")
	}
	if prefixes || c.Tagged {
		head = append(head, "KEYS")
	}
	sizes := stored.moveSizes(c)
	if sizes != nil {
		head = append(head, "ESTIMATE")
	}

	var rows [][]string
	var shares []float64
	for i, m := range c.Moves[:min(maxMoves, len(c.Moves))] {
		row := []string{cmp.Or(m.From, "–"), cmp.Or(m.To, "–"), fraction(m.Share, c.Exact && !m.Tagged)}
		if withAction {
			row = slices.Insert(row, 0, actionOf(m))
		}
		if prefixes || c.Tagged {
			row = append(row, movedKeys(m))
		}
		if sizes != nil {
			row = append(row, sizes[i].estimate())
		}
		rows = append(rows, row)
		shares = append(shares, app.Float(m.Share))
	}
	a.Out.Bars(head, rows, shares)
}

func actionOf(m placement.Move) string {
	switch {
	case m.From == "":
		return "add copy"
	case m.To == "":
		return "remove copy"
	}
	return "move"
}
