package setup

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"dht/configs"
	"dht/events"
	"dht/nodes/placement"
)

// A command that changes the cluster map records the change in this machine's cluster file, so that applying that file
// does not revert it. The file is edited as text, which preserves its comments.

// Record adds a node that has joined by token to the cluster file at path, so that dht apply does not remove the node
// again. It saves certificate in the node's [invitedFile]. live is the cluster's current map, which includes the node.
func Record(path string, n configs.Node, certificate []byte, live *placement.Map) error {
	return edit(path, live, func(c *configs.Config, text string) (string, error) {
		if err := configs.WriteFile(invitedFile(c, n.Name), certificate); err != nil {
			return "", err
		}

		at, err := nodeTables(c, text)
		if err != nil {
			return "", err
		}

		// A node that joins again loses its old table, but keeps its data directory.
		if i := slices.IndexFunc(c.Nodes, func(old configs.Node) bool { return old.Name == n.Name }); i >= 0 {
			n.Data = c.Nodes[i].Data
			text = cutTable(text, at[i])
			c.Nodes = slices.Delete(c.Nodes, i, i+1)
			at = nodeTablePattern.FindAllStringIndex(text, -1)
		}

		// The order of the nodes is part of the map, so the table goes where the map has the node.
		for i, next := range c.Nodes {
			if live.Index(next.Name) > live.Index(n.Name) {
				return text[:at[i][0]] + nodeTable(n) + "\n" + text[at[i][0]:], nil
			}
		}
		return strings.TrimRight(text, "\r\n") + "\n\n" + nodeTable(n), nil
	})
}

var (
	// A table reaches from its [[node]] line to the next line that begins with a bracket.
	nodeTablePattern = regexp.MustCompile(`(?m)^[ \t]*\[\[node\]\].*\n(?:[ \t]*(?:[^\[\s].*)?(?:\r?\n|\z))*`)
	epochPattern     = regexp.MustCompile(`(?m)^[ \t]*epoch[ \t]*=[^\r\n]*`)
	lostPattern      = regexp.MustCompile(`(?m)^[ \t]*(?:lost[ \t]*=.*\n|\[lost\].*\n(?:[ \t]*[^\[\s#].*\n)*)`)
	rulePattern      = regexp.MustCompile(`(?m)^[ \t]*rule[ \t]*=[ \t]*("(?:[^"\\\n]|\\.)*"|'[^'\n]*')`)
)

// nodeTables returns where the table of each node of c begins and ends in text, the text of its file.
func nodeTables(c *configs.Config, text string) ([][]int, error) {
	at := nodeTablePattern.FindAllStringIndex(text, -1)
	if len(at) != len(c.Nodes) {
		return nil, errors.New("its nodes are not written as [[node]] tables")
	}
	return at, nil
}

// cutTable removes from text the table of a node, given its start and end. The comments at its end stay, because they
// describe what follows.
func cutTable(text string, table []int) string {
	end := table[0]
	at := end
	for line := range strings.Lines(text[table[0]:table[1]]) {
		at += len(line)
		if line = strings.TrimSpace(line); line != "" && line[0] != '#' {
			end = at
		}
	}

	rest := strings.TrimLeft(text[end:], "\r\n")
	if rest == "" {
		return strings.TrimRight(text[:table[0]], "\r\n") + "\n"
	}
	return text[:table[0]] + rest
}

// RecordEdits writes rules, by node, to the cluster file at path, and copies unless that is 0. live is the cluster's
// current map, which has them. It refuses a file that would still differ from that map, because a mixture of old and
// new settings may be invalid, or place keys in a way that no node has used. A node would not start from it.
func RecordEdits(path string, rules map[string]string, copies events.Copies, live *placement.Map) error {
	return edit(path, live, func(c *configs.Config, text string) (string, error) {
		text, err := rewriteNodes(c, text, rules, "")
		if err != nil {
			return "", err
		}

		if copies != 0 {
			text = setNumber(text, "copies", uint64(copies))
		}
		return text, checkDescribes(path, text, live)
	})
}

// RecordRemoval undoes [Record] for a node that the map live has removed, and writes the rules and copies that have
// changed with that. before is the previous map.
//
// It refuses a node that has not joined by token, because that one may run from this file. It also refuses a file that
// differs from before, so that it overwrites no edit that has yet to be applied.
func RecordRemoval(path, node string, before, live *placement.Map) error {
	return edit(path, live, func(c *configs.Config, text string) (string, error) {
		if !isInvited(c, node) {
			return "", fmt.Errorf("%s has not joined by token", node)
		}
		if err := checkDescribes(path, text, before); err != nil {
			return "", err
		}

		rules := map[string]string{}
		for _, n := range live.Cluster().Nodes {
			if !slices.Contains(before.Cluster().Nodes, n) {
				rules[n.Name] = n.Rule
			}
		}
		text, err := rewriteNodes(c, text, rules, node)
		if err != nil {
			return "", err
		}

		if live.Copies() != before.Copies() {
			text = setNumber(text, "copies", uint64(live.Copies()))
		}
		return text, checkDescribes(path, text, live)
	})
}

// rewriteNodes returns text, the file of c, with new rules and without the node that is named by removed.
func rewriteNodes(c *configs.Config, text string, rules map[string]string, removed string) (string, error) {
	tables, err := nodeTables(c, text)
	if err != nil {
		return "", err
	}

	// Go backward, so that an edit does not move the tables that remain.
	for i, n := range slices.Backward(c.Nodes) {
		if n.Name == removed {
			text = cutTable(text, tables[i])
		}
		rule, changes := rules[n.Name]
		if !changes {
			continue
		}

		start := tables[i][0]
		at := rulePattern.FindStringSubmatchIndex(text[start:min(tables[i][1], len(text))])
		if at == nil {
			return "", fmt.Errorf("%s has no line with its rule", n.Name)
		}
		text = text[:start+at[2]] + strconv.Quote(rule) + text[start+at[3]:]
	}
	return text, nil
}

// RecordCopies writes the number of copies of the live map to the cluster file at path.
func RecordCopies(path string, live *placement.Map) error {
	return edit(path, live, func(_ *configs.Config, text string) (string, error) {
		return setNumber(text, "copies", uint64(live.Copies())), nil
	})
}

// edit changes the text of the cluster file at path. If the file then describes the live map, it gets that map's epoch.
// Otherwise the file keeps its old epoch. From that epoch, dht apply can tell which later changes of the map it would
// undo by applying the file.
func edit(path string, live *placement.Map, change func(*configs.Config, string) (string, error)) error {
	c, err := configs.Load(path)
	if err != nil {
		return err
	}
	old, err := configs.ReadText(path)
	if err != nil {
		return err
	}

	text, err := change(c, string(old))
	if err != nil {
		return err
	}

	isCurrent, err := describes(path, text, live)
	if err != nil {
		return err
	}
	if isCurrent {
		text = stamp(text, live)
	}
	return configs.WriteFile(configs.Find(path), []byte(text))
}

// describes reports whether the text of the cluster file at path has the map live, apart from what [stamp] sets.
func describes(path, text string, live *placement.Map) (bool, error) {
	c, err := configs.Parse(path, []byte(stamp(text, live)))
	if err != nil {
		return false, err
	}
	m, err := c.Map()
	return err == nil && m.ID() == live.ID(), nil
}

// checkDescribes is like [describes], but returns an error if the text has another map.
func checkDescribes(path, text string, m *placement.Map) error {
	if ok, err := describes(path, text, m); !ok {
		return cmp.Or(err, errors.New("it differs from the running cluster in other settings too"))
	}
	return nil
}

// stamp sets the parts of a cluster file that the cluster decides: the epoch of live, and the nodes that were given up.
func stamp(text string, live *placement.Map) string {
	text = lostPattern.ReplaceAllString(setNumber(text, "epoch", live.Epoch()), "")

	var entries []string
	for _, name := range slices.Sorted(maps.Keys(live.Cluster().Lost)) {
		entries = append(entries, fmt.Sprintf("%q = %d", name, live.Lost(name)))
	}
	if len(entries) == 0 {
		return text
	}

	end := epochPattern.FindStringIndex(text)[1]
	return text[:end] + "\nlost = {" + strings.Join(entries, ", ") + "}" + text[end:]
}

// setNumber sets a top-level key of a cluster file.
func setNumber(text, key string, value uint64) string {
	at := regexp.MustCompile(`(?m)^[ \t]*` + key + `[ \t]*=[ \t]*([^\s#]+)`).FindStringSubmatchIndex(text)
	if at == nil {
		return fmt.Sprintf("%s = %d\n%s", key, value, text)
	}
	return text[:at[2]] + strconv.FormatUint(value, 10) + text[at[3]:]
}

// nodeTable returns the [[node]] table of n for a cluster file. The constant address formats one line of the table.
func nodeTable(n configs.Node) string {
	var text strings.Builder
	text.WriteString("[[node]]\n")
	fmt.Fprintf(&text, address, "name", n.Name)
	fmt.Fprintf(&text, address, "rule", n.Rule)
	if n.Leaf {
		text.WriteString("leaf      = true\n")
	}
	if n.Advertise != "" {
		fmt.Fprintf(&text, address, "advertise", n.Advertise)
	}
	if n.Data != "" {
		fmt.Fprintf(&text, address, "data", n.Data)
	}
	for _, l := range n.Listens() {
		fmt.Fprintf(&text, address, l.Key, l.Addr)
	}
	return text.String()
}
