package clustercmd

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"dht/client"
	"dht/client/cli/internal/app"
	"dht/events"
	"dht/events/membership"
	"dht/events/util/prose"
	"dht/events/util/sleep"
	"dht/nodes/placement"
	"dht/nodes/settings"
)

// departure is a change of the map that a command waits for. A script may wipe the removed nodes once the command has
// succeeded, and other commands may change the cluster meanwhile. So success needs evidence; see [departure.verdict].
type departure struct {
	removed  []string            // the nodes that the command removes, also those that are down
	before   []client.NodeStatus // the status before the change
	applied  *placement.Map      // the map that lacks them
	loseKeys bool                // the command has --lose-keys
	settings *settings.Store     // as they were when the wait began; nil unless they were read
}

// errNoEvidence means that the status does not show yet whether the removed nodes are still needed.
var errNoEvidence = errors.New("the change is not known to be complete")

// awaitDeparture waits until the change is complete, and prints its verdict.
func awaitDeparture(ctx context.Context, a *app.App, c *client.Client, o changeOptions, d departure) error {
	if len(d.removed) == 0 {
		return watchChange(ctx, a, c, d.applied.Epoch())
	}
	if o.revokes(d.before) {
		d.settings, _ = app.ReadSettings(ctx, c) // the revocation reports a lasting failure
	}

	for {
		if err := showProgress(ctx, a, c, d.applied.Epoch()); err != nil {
			if ctx.Err() != nil {
				d.adviseUnfinished(a, o)
			}
			return err
		}
		after, err := c.Status(ctx)
		if err != nil && !errors.Is(err, events.ErrUnreachable) {
			return err
		}

		lines, err := d.verdict(after)
		if err == nil {
			return d.finish(ctx, a, c, o, lines)
		}
		if !errors.Is(err, errNoEvidence) {
			return err
		}
		_ = sleep.For(ctx, pollInterval) // showProgress reports an interrupt
	}
}

// finish prints the lines of a successful verdict, and deals with the machines of the removed nodes. The permission to
// stop those comes last, because the command may be running on one of them.
func (d departure) finish(ctx context.Context, a *app.App, c *client.Client, o changeOptions,
	lines []string) (err error) {
	a.Notef("%s", lines[0])
	for _, name := range d.removed {
		err = errors.Join(err, d.finishRemoval(ctx, a, c, o, name))
	}
	for _, line := range lines[1:] {
		a.Notef("%s", line)
	}
	return err
}

// adviseUnfinished says what remains to be done after the user has interrupted the wait.
func (d departure) adviseUnfinished(a *app.App, o changeOptions) {
	if !o.namesRemoved {
		return
	}

	name := d.removed[0]
	command := "dht drain " + name
	if o.keepAccess {
		command += " --keep-access"
	} else if o.revokes(d.before) {
		a.Notef("%s is not revoked yet.", name)
	}
	a.Notef("To see when %s has left, and what remains to be done, run: %s", name, a.CommandLine(command))
}

// verdict returns the outcome, and then which nodes may be stopped, given the status after the wait. It succeeds only
// if all of these hold:
//
//   - Each removed node was a member or leaving.
//   - The newest map lacks it.
//   - A member knows which nodes still have keys to hand over, and no member that answers waits for it.
//   - No keys were given up meanwhile, except by this command's --lose-keys.
func (d departure) verdict(after []client.NodeStatus) (lines []string, err error) {
	var newest events.Cluster
	for _, n := range after {
		if n.Info.Earlier != nil && n.Info.Cluster.Epoch > newest.Epoch {
			newest = n.Info.Cluster
		}
	}
	if newest.Epoch < d.applied.Epoch() {
		return nil, errNoEvidence
	}

	for _, name := range d.removed {
		involves := func(n client.NodeStatus) bool { return slices.Contains(membership.Involved(&n.Info), name) }
		switch {
		case !slices.ContainsFunc(d.before, involves):
			return nil, fmt.Errorf("%w: the cluster has no node %q", events.ErrConfig, name)
		case membership.Has(newest, name):
			return nil, fmt.Errorf("%w: another command has added %s again: keep it running, and keep its data",
				events.ErrRefused, name)
		case slices.ContainsFunc(after, involves):
			return nil, errNoEvidence
		}
	}

	lost := soleHolders(d.before, d.applied, membership.GivenUp(newest, mapsInUse(d.before)))
	if err := d.checkLoss(lost, newest); err != nil {
		return nil, err
	}

	switch {
	case len(lost) == 0:
		lines = []string{allKeysMoved}
	case len(lost) == 1:
		lines = []string{"The change is complete. Keys that were only on " + lost[0] +
			" are gone: load a dump with --missing."}
	default: // at several copies, another node usually has every key
		lines = []string{"The change is complete. Any writes that only " + prose.List(lost) +
			" had are gone: if keys are missing, load a dump with --missing."}
	}
	for _, name := range d.removed {
		if d.applied.Lost(name) != d.applied.Epoch() { // otherwise it is down or unavailable already
			lines = append(lines, "You can now stop "+name+".")
		}
	}
	return lines, nil
}

// checkLoss returns an error unless the user has agreed to give up the nodes in lost, which may have had the only
// copies of some keys.
func (d departure) checkLoss(lost []string, newest events.Cluster) error {
	isUnexpected := func(name string) bool {
		byOthers := newest.Lost[name] > d.applied.Epoch()
		return byOthers || (slices.Contains(d.removed, name) && !d.loseKeys)
	}

	switch {
	case !slices.ContainsFunc(lost, isUnexpected):
		return nil
	case len(lost) == 1:
		return fmt.Errorf("%w: another command has given %s up before all its keys had moved: "+
			"keep its data directory, which dht dump --data reads", events.ErrRefused, lost[0])
	}
	return fmt.Errorf("%w: %s were given up before all their keys had moved: "+
		"keep their data directories, which dht dump --data reads", events.ErrRefused, prose.List(lost))
}
