package clustercmd

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"dht/client/cli/internal/app"
	"dht/configs/setup"
	"dht/events"
	"dht/nodes/placement"
)

// edits are the changes of the map that dht apply and dht drain take as flags.
type edits struct {
	copies events.Copies // 0 keeps them
	rules  ruleChanges
}

// editFlags holds the flags for [edits], as given.
type editFlags struct {
	copies int
	rules  []string
}

func (f *editFlags) register(cmd *cobra.Command) {
	cmd.Flags().IntVar(&f.copies, "copies", 0, "keep `N` copies of each key from then on")
	cmd.Flags().StringArrayVar(&f.rules, "rule", nil, "give one node another rule, as `NODE=RULE`; may be repeated")
}

func (f *editFlags) given(cmd *cobra.Command) bool {
	return cmd.Flags().Changed("copies") || len(f.rules) > 0
}

func (f *editFlags) parse(cmd *cobra.Command) (edits, error) {
	if cmd.Flags().Changed("copies") && f.copies < 1 {
		return edits{}, app.Usagef("--copies must be at least 1")
	}
	rules, err := parseRuleChanges(f.rules)
	return edits{copies: events.Copies(f.copies), rules: rules}, err
}

func (e edits) isEmpty() bool { return e.copies == 0 && len(e.rules) == 0 }

// applyTo returns m after e. The nodes keep their order. The result may be invalid.
func (e edits) applyTo(m *placement.Map) (events.Cluster, error) {
	c := m.Cluster()
	c.Copies = cmp.Or(e.copies, c.Copies)
	for _, node := range e.rules.nodes() {
		_, i, err := findNode(m, node)
		if err != nil {
			return c, err
		}
		c.Nodes[i].Rule = e.rules[node]
	}
	return c, nil
}

// record writes e into this machine's cluster file, so that applying that file does not revert it.
func (e edits) record(a *app.App, live *placement.Map) {
	if e.isEmpty() || a.IsExample() {
		return
	}
	if c, err := a.LoadConfig(); err == nil && c.Name == live.Name() {
		noteRecorded(a, c.File, setup.RecordEdits(c.File, e.rules, e.copies, live))
	}
}

// ruleChanges holds the new rules of --rule, by node.
type ruleChanges map[string]string

// parseRuleChanges parses values of the form NODE=RULE.
func parseRuleChanges(values []string) (ruleChanges, error) {
	changes := ruleChanges{}
	for _, value := range values {
		node, rule, _ := strings.Cut(value, "=")
		node = strings.TrimSpace(node)
		// In "md5 % 2 == 0", the first = is part of a rule that lacks its node.
		if node == "" || rule == "" || strings.HasPrefix(rule, "=") {
			return nil, app.Usagef("--rule %q: name a node and its rule, as in --rule 'linux=md5 %% 2 == 0'", value)
		}
		if _, repeated := changes[node]; repeated {
			return nil, app.Usagef("--rule names %q twice, but a node has one rule", node)
		}
		changes[node] = rule
	}
	return changes, nil
}

func (rc ruleChanges) nodes() []string { return slices.Sorted(maps.Keys(rc)) }

// warnUnconfined warns of each node that loses its confinement. Unlike dht invite --leaf, --rule adds no "only".
func (rc ruleChanges) warnUnconfined(a *app.App, before, after *placement.Map) {
	for _, node := range rc.nodes() {
		if before.Confined(node) && !after.Confined(node) {
			fmt.Fprintf(a.Err, "%s %s will no longer be confined: it may store any key, and counts as a failed node "+
				"while it is away. To confine it, use the rule `nothing`, or end its rule in `only`.\n",
				a.Err.Warn("Warning:"), node)
		}
	}
}
