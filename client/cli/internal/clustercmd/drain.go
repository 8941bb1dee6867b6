package clustercmd

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"dht/client"
	"dht/client/cli/internal/app"
	"dht/client/monitor"
	"dht/configs/setup"
	"dht/events"
	"dht/events/util/shellword"
	"dht/nodes/placement"
)

// Drain returns the drain command.
func Drain(a *app.App) *cobra.Command {
	var o changeOptions
	var flags editFlags
	cmd := &cobra.Command{
		Use:               "drain NODE",
		Short:             "Move a node's keys away and remove it",
		Long:              drainHelp,
		Example:           drainExample,
		Args:              cobra.ExactArgs(1),
		ValidArgsFunction: a.CompleteNode,
		RunE: func(cmd *cobra.Command, args []string) (err error) {
			if args[0] == "" { // as from an unset variable
				return app.Usagef("the name of the node is empty")
			}
			if o.edits, err = flags.parse(cmd); err != nil {
				return err
			}
			if _, named := o.edits.rules[args[0]]; named {
				return app.Usagef("--rule names %s, which leaves: name a node that stays", args[0])
			}

			return runChange(cmd.Context(), a, o, func(ctx context.Context, ch *change) error {
				return drain{ch, removal{node: args[0], edits: o.edits}}.run(ctx)
			})
		},
	}

	o.register(cmd)
	o.registerKeepAccess(cmd)
	flags.register(cmd)
	return cmd
}

// drain is a change that removes a node.
type drain struct {
	*change
	removal removal // what the command names
}

func (d drain) run(ctx context.Context) error {
	if err := d.plan(ctx, d.wanted); err != nil {
		return err
	}
	if d.before.Index(d.removal.node) < 0 {
		return d.resume(ctx)
	}

	if err := d.checkAdmin(ctx); err != nil {
		return err
	}
	probeDisks(ctx, d.a, d.c, d.nodes)
	if err := d.checkReceivers(ctx); err != nil {
		return err
	}
	if err := d.giveUpLost(); err != nil {
		return d.adviseLoseKeys(err)
	}

	if err := d.preview(ctx); err != nil {
		return err
	}
	describeRemoval(d.a, d.before, d.after)
	if err := d.confirmRisks(ctx); err != nil || d.o.dryRun {
		return err
	}
	return d.remove(ctx)
}

// remove applies the new map, and waits until the node has left.
func (d drain) remove(ctx context.Context) error {
	if err := d.commit(ctx); err != nil {
		return err
	}
	d.record()
	return d.await(ctx, []string{d.removal.node})
}

// asksUser reports whether the change is shown to a person, who must confirm it.
func (o *changeOptions) asksUser(a *app.App) bool { return !o.yes && a.CanPrompt() }

// wanted returns the map that a drain is to apply. A person is asked about what must change besides what the command
// names. A script gets a refusal instead, with the command that names the rest.
func (d drain) wanted(before *placement.Map) (events.Cluster, error) {
	a, o, nodes := d.a, d.o, d.nodes
	named, err := d.removal.applyTo(before)
	if err != nil || before.Index(d.removal.node) < 0 { // see resume
		return named, err
	}

	// Without a majority, any drain that is proposed below would fail too.
	if err := checkMajority(a, nodes, before, d.removal.node); err != nil && !o.dryRun {
		return named, err
	}

	after, refusal := d.removal.parse(named)
	if refusal == nil && d.removal.copies == 0 && !o.dryRun {
		refusal = checkConfinedNodesUp(nodes, before, after)
	}
	if refusal == nil && !o.asksUser(a) {
		return named, nil
	}

	full, heir := d.removal.complete(before, named)
	proposed, _ := full.applyTo(before) // its rules are for members
	after, err = placement.New(proposed)
	if err != nil {
		return named, cmp.Or(refusal, err)
	}

	if harm := heirHarm(nodes, before, after, heir); harm != "" {
		refusal = fmt.Errorf("%w\n%s could take the unclaimed keys, but %s", refusal, heir, harm)
	} else if o.asksUser(a) {
		return proposed, nil
	}

	when := "all the same"
	if needed := hidingNode(nodes, before, after); needed != "" { // until then, that command is refused
		when = "once " + needed + " works again"
	}
	return named, fmt.Errorf("%w\nto remove %s %s, run: %s", refusal, full.node, when,
		a.CommandLine(o.drainCommand(full)))
}

// checkMajority returns an error, with the steps that lead on, if too few nodes of m are up to drain node.
func checkMajority(a *app.App, nodes []client.NodeStatus, m *placement.Map, node string) error {
	advice := majorityAdvice(a, nodes, m)
	if advice == "" {
		return nil
	}

	if config, err := a.LoadConfig(); err == nil && config.TLS != "" {
		if _, err := setup.ReadCA(config); err != nil {
			advice += "\nif the lost machine had the CA key, run dht recover before that"
		}
	}
	if drain := monitor.DrainOfTwo(nodes, node); drain != "" && !statusOf(nodes, node).Up {
		advice += "\nto go on without " + node + ", run the dht join that the invitation prints in another terminal, " +
			"and then " + a.CommandLine(drain)
	}
	return app.WithAdvice(fmt.Errorf("%w: nothing was changed", events.ErrOwnerOffline),
		"a change needs a majority, so "+advice)
}

// drainCommand returns the command line for r, with the other flags of o.
func (o *changeOptions) drainCommand(r removal) string {
	var command strings.Builder
	command.WriteString("dht drain " + r.node)
	if r.copies != 0 {
		command.WriteString(" --copies " + r.copies.String())
	}
	for _, node := range r.rules.nodes() {
		command.WriteString(" --rule " + shellword.Join(node+"="+r.rules[node]))
	}

	if o.ifEpoch != 0 {
		fmt.Fprint(&command, " --if-epoch ", o.ifEpoch)
	}
	if o.noWait {
		command.WriteString(" --now")
	}
	if o.loseKeys {
		command.WriteString(" --lose-keys")
	}
	if o.keepAccess {
		command.WriteString(" --keep-access")
	}
	if o.dryRun {
		command.WriteString(" --dry-run")
	}
	if o.yes {
		command.WriteString(" --yes")
	}
	return command.String()
}

// adviseLoseKeys adds the complete command of a drain to err, the refusal to give up keys.
func (d drain) adviseLoseKeys(err error) error {
	o := d.o
	o.loseKeys = true
	return fmt.Errorf("%w\nto give those keys up, run: %s", err, d.a.CommandLine(o.drainCommand(d.removal)))
}

// resume is dht drain for a node that the current map has removed already. It waits for the node's keys to move,
// or gives the node up if it is down or unavailable.
func (d drain) resume(ctx context.Context) error {
	a, c, o := d.a, d.c, d.o
	name, nodes, current := d.removal.node, d.nodes, d.before
	if d.after != nil {
		return fmt.Errorf("%w: the cluster has no node %q: change its copies or rules with dht apply",
			events.ErrConfig, name)
	}

	change, err := c.Moving(ctx)
	if err != nil {
		return err
	}
	if !slices.ContainsFunc(change.Left, func(l client.Leaving) bool { return l.Node == name }) {
		return d.finish(ctx)
	}
	if err := o.checkEpoch(current); err != nil {
		return err
	}

	leaving := client.NodeStatus{Name: name}
	if i := slices.IndexFunc(change.Infos, func(info events.Info) bool { return info.Node == name }); i >= 0 {
		leaving.Up = true
		leaving.Info = change.Infos[i]
	}

	withLeaving := append(slices.Clone(nodes), leaving)
	if serves(leaving) {
		a.Notef("%s is leaving the cluster already.", name)
		previewLockOut(a, o, nodes, []string{name})
		if o.dryRun {
			return nil
		}
		if o.revokes(nodes) { // an earlier dht apply or --keep-access has not asked about that
			if err := confirmChange(ctx, a, o); err != nil {
				return err
			}
		}
		return awaitDeparture(ctx, a, c, o, departure{removed: []string{name}, before: withLeaving, applied: current})
	}
	return d.giveUp(ctx, withLeaving)
}

// giveUp completes the drain of a node that is leaving, but does not serve. withLeaving is the status with that node.
func (d drain) giveUp(ctx context.Context, withLeaving []client.NodeStatus) error {
	name := d.removal.node
	next := d.before.Cluster()
	next.Epoch++
	after, err := placement.New(next)
	if err != nil {
		return err
	}
	if d.after, err = markLost(withLeaving, d.before, after, d.o.loseKeys); err != nil {
		return d.adviseLoseKeys(err)
	}

	d.a.Notef("%s is leaving the cluster, but does not serve. The change will complete without it.", name)
	if checkNoKeysLost(withLeaving, d.before, []string{name}) != nil {
		d.a.Notef("Keys that are stored only on %s will be lost.", name)
	}
	previewLockOut(d.a, d.o, d.nodes, []string{name})
	if d.o.dryRun {
		return nil
	}

	probeDisks(ctx, d.a, d.c, d.nodes)
	if err := cmp.Or(d.checkAdmin(ctx), checkCanHandOver(d.nodes, d.before)); err != nil {
		return err
	}
	return d.remove(ctx)
}

// finish is dht drain for a node that is neither a member nor leaving, so that the command can be repeated. An
// interrupted drain may have completed in the background, without its revocation. That is then made up for.
func (d drain) finish(ctx context.Context) error {
	a, c, o := d.a, d.c, d.o
	name, nodes, current := d.removal.node, d.nodes, d.before
	if lastChange(current, events.NodeLeft, name) == 0 {
		_, _, noSuchNode := findNode(current, name)
		return noSuchNode
	}

	doubt := d.checkKeysHaveMoved()
	if !o.revokes(nodes) || isRevoked(nodes, name) || o.dryRun {
		if doubt == nil {
			a.Notef("%s has left the cluster already.", name)
		}
		warnStillInFile(a, name)
		adviseRevoke(a, nodes, name)
		return doubt
	}

	a.Notef("%s has left the cluster already, but is not revoked yet.", name)
	previewLockOut(a, o, nodes, []string{name})
	if err := o.checkEpoch(current); err != nil {
		return err
	}
	if err := confirmChange(ctx, a, o); err != nil {
		return err
	}
	return cmp.Or((departure{before: nodes}).finishRemoval(ctx, a, c, o, name), doubt)
}

// checkKeysHaveMoved returns an error if a node that has left may have the only copy of some keys. A script may wipe
// that node once the command has succeeded.
func (d drain) checkKeysHaveMoved() error {
	name, current := d.removal.node, d.before
	left := lastChange(current, events.NodeLeft, name)
	wasGivenUp := current.Lost(name) >= left
	hadOtherCopies := current.Copies().Replicated() && lastChange(current, events.ChangedCopies, "") <= left
	knowsHandover := func(n client.NodeStatus) bool { return n.Info.Map == current.ID() && n.Info.Earlier != nil }

	advice := ""
	switch {
	case !slices.ContainsFunc(d.nodes, knowsHandover):
	case wasGivenUp && !hadOtherCopies && !d.o.loseKeys:
		advice = ", or pass --lose-keys"
	default:
		return nil
	}
	return fmt.Errorf("%w: %s is no member any more, but its keys may not all have moved: "+
		"keep its data directory, which dht dump --data reads%s", events.ErrRefused, name, advice)
}

// lastChange returns the epoch of the last change of a kind that m records for node, or 0.
func lastChange(m *placement.Map, kind events.MapChangeKind, node string) (epoch uint64) {
	for _, c := range m.Cluster().Changes {
		if c.Kind == kind && c.Node == node {
			epoch = max(epoch, c.Epoch)
		}
	}
	return epoch
}

// record writes a drain to this machine's cluster file, if a person has confirmed it, or a script has named new
// copies or rules. If the file cannot be edited, [warnStillInFile] says what to do.
func (d drain) record() {
	a, o := d.a, d.o
	mayEdit := o.asksUser(a) || !o.edits.isEmpty()
	if !mayEdit || a.IsExample() {
		return
	}
	file, err := a.LoadConfig()
	if err == nil && setup.RecordRemoval(file.File, d.removal.node, d.before, d.after) == nil {
		a.Notef("Removed %s from %s.", d.removal.node, file.File)
	}
}
