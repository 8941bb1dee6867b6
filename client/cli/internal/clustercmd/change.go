package clustercmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/spf13/cobra"

	"dht/client"
	"dht/client/cli/internal/app"
	"dht/configs"
	"dht/events"
	"dht/events/util/prose"
	"dht/nodes/placement"
)

// change is one change of the cluster map. Its methods are the steps that the commands share. [changeMap] lists them
// for most commands, and [drain.run] adds its own in between.
type change struct {
	a *app.App
	c *client.Client
	o changeOptions

	// These are set by plan.
	nodes  []client.NodeStatus
	before *placement.Map // the current map
	after  *placement.Map // its successor; nil if nothing would change

	// These are set by preview.
	moves     []placement.Move
	shortages []shortage // the disks on which the keys will not fit
}

// changeOptions holds the options of the commands that change the cluster map.
type changeOptions struct {
	yes        bool // do not ask for confirmation
	dryRun     bool // only show the change
	noWait     bool // do not wait for a change in progress
	loseKeys   bool // abandon keys stored only on removed nodes that are down
	brief      bool // do not show the change, of which the user has been told
	hasNowFlag bool // the command has --now

	namesRemoved bool // the user has named the node that leaves, as opposed to omitting it from a file
	keepAccess   bool // do not revoke that node

	ifEpoch uint64          // required current epoch; 0 means any
	file    *configs.Config // the file to apply; nil if the change edits the current map
	edits   edits           // the values of --copies and --rule
}

// asksAboutRisks reports whether a risky change needs a confirmation of its own. A change is risky if the keys will not
// fit on a disk, or if it gives a node keys against its rule.
func (o *changeOptions) asksAboutRisks() bool { return !o.dryRun && !o.yes }

// registerCommon registers the flags that the messages of any map change may tell the user to pass.
func (o *changeOptions) registerCommon(cmd *cobra.Command) {
	o.hasNowFlag = true
	cmd.Flags().BoolVar(&o.yes, "yes", false, "do not ask for confirmation")
	cmd.Flags().BoolVar(&o.dryRun, "dry-run", false, "only show what would change")
	cmd.Flags().BoolVar(&o.noWait, "now", false, "do not wait for a change in progress")
}

func (o *changeOptions) register(cmd *cobra.Command) {
	o.registerCommon(cmd)
	cmd.Flags().BoolVar(&o.loseKeys, "lose-keys", false, "abandon keys stored only on removed nodes that are down")
	cmd.Flags().Uint64Var(&o.ifEpoch, "if-epoch", 0,
		"refuse the change unless the current epoch is `N`")
}

// runChange connects to the cluster, and calls steps.
func runChange(ctx context.Context, a *app.App, o changeOptions, steps func(context.Context, *change) error) error {
	if !o.yes && !o.dryRun && !a.CanPrompt() {
		return app.Usagef("cannot prompt before changing the cluster: pass --yes or --dry-run")
	}

	ctx, stop := app.WithInterrupt(ctx)
	defer stop()
	c, err := a.ClientWithFallback(ctx)
	if err != nil {
		return err
	}
	defer c.Close()
	return steps(ctx, &change{a: a, c: c, o: o})
}

// changeMap applies the map that wanted derives from the current one, and shows the progress until the keys have moved.
//
// A cluster file also has options, such as the retention of history, which are not in the map. They are sent to the
// nodes separately; see options.go.
func changeMap(ctx context.Context, a *app.App, o changeOptions,
	wanted func(before *placement.Map) (events.Cluster, error)) error {
	return runChange(ctx, a, o, func(ctx context.Context, ch *change) error {
		if err := ch.plan(ctx, wanted); err != nil {
			return err
		}
		options := previewOptions(a, o.file, ch.nodes)
		if ch.after == nil {
			return ch.keepMap(ctx, options)
		}

		if err := ch.checkAdmin(ctx); err != nil {
			return err
		}
		probeDisks(ctx, a, ch.c, ch.nodes)
		if err := ch.checkReceivers(ctx); err != nil {
			return err
		}
		if err := ch.giveUpLost(); err != nil {
			return err
		}

		if err := ch.preview(ctx); err != nil {
			return err
		}
		if err := ch.confirmRisks(ctx); err != nil {
			return err
		}
		if err := confirmUndo(ctx, a, o, ch.before, ch.after); err != nil || o.dryRun {
			return err
		}

		if err := ch.commit(ctx); err != nil {
			return err
		}
		o.edits.record(a, ch.after)
		if err := options.spread(ctx, a, ch.c); err != nil {
			return app.WithAdvice(err, "only the map has changed: run the command again")
		}
		return ch.await(ctx, removedNodes(ch.before, ch.after))
	})
}

// keepMap is the rest of [changeMap] if the map stays as it is. Only the options of the file can change.
func (ch *change) keepMap(ctx context.Context, options optionChanges) error {
	a, m := ch.a, ch.before
	ch.after = m
	switch {
	case ch.o.dryRun:
		return ch.preview(ctx)
	case len(options.changed) > 0:
		return ch.commitOptions(ctx, options)
	}

	// The file may omit options that the nodes have only in their own files. Save those in the cluster's settings.
	options.saveKept(ctx, a, ch.c)
	ch.o.edits.record(a, m)
	if options.restart {
		a.Notef("There is nothing else to change. The cluster stays at epoch %d.", m.Epoch())
	} else {
		a.Notef("The cluster already has these settings. It stays at epoch %d.", m.Epoch())
	}
	return watchChange(ctx, a, ch.c, m.Epoch())
}

// commitOptions is like commit for a file that leaves the map as it is.
func (ch *change) commitOptions(ctx context.Context, options optionChanges) error {
	if err := ch.checkAdmin(ctx); err != nil {
		return err
	}
	if err := ch.o.checkEpoch(ch.before); err != nil {
		return err
	}
	if err := confirmChange(ctx, ch.a, ch.o); err != nil {
		return err
	}
	return options.spread(ctx, ch.a, ch.c)
}

// plan fetches the status and the current map, and derives its successor. Unless --now or --dry-run is set, it waits
// once for a change in progress and then plans again.
func (ch *change) plan(ctx context.Context, wanted func(before *placement.Map) (events.Cluster, error)) error {
	if err := ch.derive(ctx, wanted); err != nil {
		return err
	}

	mayWait := !ch.o.noWait && !ch.o.dryRun
	if ch.after == nil || !mayWait || !slices.ContainsFunc(ch.nodes, isChanging) {
		return nil
	}
	earlier, err := ch.c.Moving(ctx)
	if err != nil || len(earlier.Left) == 0 { // all nodes have finished it
		return err
	}

	advice := ""
	if ch.o.hasNowFlag {
		advice = " To skip the wait, pass --now."
	}
	ch.a.Notef("Waiting for the change to epoch %d to finish.%s", ch.before.Epoch(), advice)
	if err := watchChange(ctx, ch.a, ch.c, ch.before.Epoch()); err != nil {
		ch.a.Notef("This command was still waiting for that earlier change, and has changed nothing.")
		return err
	}
	return ch.derive(ctx, wanted)
}

func (ch *change) derive(ctx context.Context, wanted func(before *placement.Map) (events.Cluster, error)) (err error) {
	ch.nodes, ch.before, err = app.StatusAndMap(ctx, ch.c)
	if err != nil {
		return err
	}
	cluster, err := wanted(ch.before)
	if err != nil {
		return err
	}
	ch.after, err = nextMap(cluster, ch.before)
	if ch.after == nil {
		return err
	}
	return ch.o.checkEpoch(ch.before)
}

// checkAdmin returns an error if the login may not make the change. It comes before any question.
func (ch *change) checkAdmin(ctx context.Context) error {
	if ch.o.dryRun {
		return nil
	}
	return app.CheckAdmin(ctx, ch.c, ch.nodes)
}

// checkReceivers returns an error unless the keys can move, and stay available. A dry run goes on all the same.
func (ch *change) checkReceivers(ctx context.Context) error {
	hidesKeys := checkKeysStayAvailable(ch.a, ch.nodes, ch.before, ch.after)
	if ch.o.dryRun {
		noteRefusal(ch.a, hidesKeys)
		return nil
	}
	return cmp.Or(checkConfinedNodesUp(ch.nodes, ch.before, ch.after), checkCanHandOver(ch.nodes, ch.before), hidesKeys,
		checkNewNodesUp(ctx, ch.c, ch.before, ch.after))
}

// noteRefusal shows the error with which a dry run would otherwise end, unless that is nil.
func noteRefusal(a *app.App, err error) {
	if err != nil {
		a.Notef("Without --dry-run, the command would end with: %s", app.UserMessage(err))
	}
}

// giveUpLost declares the removed nodes that are down as lost, so that the change does not wait for their keys.
func (ch *change) giveUpLost() (err error) {
	ch.after, err = markLost(ch.nodes, ch.before, ch.after, ch.o.loseKeys)
	return err
}

// preview shows what would move, based on what the nodes store now.
func (ch *change) preview(ctx context.Context) error {
	if ch.o.brief {
		return nil
	}

	diff := placement.Compare(ch.before, ch.after)
	addGivenUp(&diff, ch.nodes, ch.before, ch.after)
	stored := measureUsage(ctx, ch.c, ch.nodes, ch.before, &diff)
	for _, n := range diff.Nodes {
		// A node without Before is joining, so the status does not have its disk.
		if n.Before == nil && len(diff.Moves) > 0 {
			stored.disks[n.Name] = joiningDisk(ctx, ch.c, n.Name)
		}
	}

	ch.moves = diff.Moves
	ch.shortages = stored.shortages(diff)
	return showChange(ch.a, ch.before, ch.after, diff, stored)
}

// confirmRisks warns of what the change puts at risk. It asks for confirmation if keys will not fit, or go against a
// rule.
func (ch *change) confirmRisks(ctx context.Context) error {
	a, o := ch.a, ch.o
	if !o.brief {
		warnImpaired(a, ch.nodes, ch.before, ch.after, ch.moves)
	}
	if err := confirmOverruled(ctx, a, o, ch.before, ch.after); err != nil {
		return err
	}
	if err := confirmSpace(ctx, a, o, ch.shortages); err != nil {
		return err
	}

	o.edits.rules.warnUnconfined(a, ch.before, ch.after)
	warnCAKeyLeaves(a, ch.nodes, ch.after)
	previewLockOut(a, o, ch.nodes, removedNodes(ch.before, ch.after))
	warnHistoryLeaves(a, o, ch.nodes, ch.after)
	return nil
}

// commit asks for confirmation, and applies the new map.
func (ch *change) commit(ctx context.Context) error {
	a := ch.a
	if err := confirmChange(ctx, a, ch.o); err != nil {
		return err
	}

	if err := ch.c.Apply(ctx, ch.after.Cluster()); err != nil {
		if advice := majorityAdvice(a, ch.nodes, ch.before); advice != "" && errors.Is(err, events.ErrOwnerOffline) {
			return app.WithAdvice(err, "a change needs a majority, so "+advice)
		}
		return err
	}

	// Healing, which removes a lost node automatically, may have been about to remove the same node. A node that
	// healing removes may rejoin by itself, but one that the user removes must not.
	if err := overruleHealing(ctx, ch.c, ch.nodes, ch.after); err != nil {
		a.Notef("The removed node may rejoin by itself (%v). To prevent that, run: %s", err,
			a.CommandLine("dht acknowledge NODE --no-rejoin"))
	}
	a.Notef("The cluster is now at epoch %d.", ch.after.Epoch())
	return nil
}

// await admits the machines of new nodes, waits for the keys to move, and deals with the machines of the removed nodes.
func (ch *change) await(ctx context.Context, removed []string) error {
	added := removedNodes(ch.after, ch.before)
	if err := ch.a.RegisterHostLogins(ctx, ch.c, added); err != nil {
		ch.a.Warnf("The login of the new machine may not work yet: %s", app.UserMessage(err))
	}

	d := departure{removed: removed, before: ch.nodes, applied: ch.after, loseKeys: ch.o.loseKeys}
	return awaitDeparture(ctx, ch.a, ch.c, ch.o, d)
}

// isChanging reports whether n is still working on the last map change: it has records to hand over, or does not know
// yet that the other nodes have none.
func isChanging(n client.NodeStatus) bool { return n.Up && !(n.Info.Clean && n.Info.ChangeOver()) }

// confirmChange returns an error unless the user agrees, or has passed --yes.
func confirmChange(ctx context.Context, a *app.App, o changeOptions) error {
	if o.yes {
		return nil
	}
	return a.ConfirmOrRefuse(ctx, "change the cluster? [y/N] ", "nothing was changed")
}

// checkEpoch enforces --if-epoch.
func (o *changeOptions) checkEpoch(current *placement.Map) error {
	if o.ifEpoch != 0 && current.Epoch() != o.ifEpoch {
		return fmt.Errorf("%w (epoch %d): nothing was changed", events.ErrStaleMap, current.Epoch())
	}
	return nil
}

// removedNodes returns the nodes of before that after lacks.
func removedNodes(before, after *placement.Map) []string {
	return slices.DeleteFunc(before.Names(nil), func(name string) bool { return after.Index(name) >= 0 })
}

// majorityAdvice says how to regain the majority that a change of m needs, or returns "" if it is up.
func majorityAdvice(a *app.App, nodes []client.NodeStatus, m *placement.Map) string {
	voters := m.Voters()
	down := slices.DeleteFunc(slices.Clone(voters), func(name string) bool { return statusOf(nodes, name).Up })
	// With fewer than half of the voting nodes down, the rest are a majority.
	if len(down) == 0 || 2*len(down) < len(voters) {
		return ""
	}
	return "start " + prose.List(down) + "; to replace a lost machine, run: " + a.CommandLine("dht invite "+down[0])
}

// checkNewNodesUp returns an error if a joining node does not respond. Its share of the keys would be unavailable at
// once.
func checkNewNodesUp(ctx context.Context, c *client.Client, before, after *placement.Map) error {
	for _, name := range after.Names(nil) {
		if before.Index(name) < 0 && !awaitNewNode(ctx, c, name) {
			return fmt.Errorf("%w from the new node %s: start it first; nothing was changed",
				events.ErrUnreachable, name)
		}
	}
	return nil
}

// awaitNewNode reports whether a joining node responds. It may have been started a moment ago, and looks for
// conflicting processes for a few seconds before it answers.
func awaitNewNode(ctx context.Context, c *client.Client, name string) bool {
	const attempts = 4 // of one timeout each
	for range attempts {
		if c.Answers(ctx, name) {
			return true
		}
	}
	return false
}

// nextMap returns the wanted map with the epoch after that of before, or nil if the two are otherwise equal.
func nextMap(wanted events.Cluster, before *placement.Map) (*placement.Map, error) {
	// Compare the two at the same epoch and with the same lost nodes, so that only the user's edits count.
	wanted.Epoch = before.Epoch()
	wanted.Lost = before.Cluster().Lost
	same, err := placement.New(wanted)
	if err != nil || same.ID() == before.ID() {
		return nil, err
	}

	wanted.Epoch++
	return placement.New(wanted)
}
