package clustercmd

import (
	"context"
	"fmt"

	"dht/client/cli/internal/app"
	"dht/configs"
	"dht/configs/setup"
	"dht/events"
	"dht/events/util/prose"
	"dht/nodes/invite"
	"dht/nodes/placement"
)

// copiesWith returns the number of copies that the cluster is to keep once newcomer has joined. m is the map that
// includes newcomer, with the number of copies from before.
//
// As with dht init, each of the first machines stores every key. A cluster that has fewer copies than machines has
// chosen so, and keeps its number. A leaf adds no copy, because all keys would be unavailable while it is away.
func (o *inviteOptions) copiesWith(m *placement.Map, newcomer configs.Node) events.Copies {
	if o.copies != 0 {
		return events.Copies(o.copies)
	}

	var others events.Copies // the nodes that take a share of all keys, without newcomer
	for i, name := range m.Names(nil) {
		if name != newcomer.Name && !m.NodeRule(i).Confines() {
			others++
		}
	}

	isAlwaysOn := !newcomer.Leaf && !m.NodeRule(m.Index(newcomer.Name)).Confines()
	if isAlwaysOn && m.Copies() == others && others < setup.DefaultCopies {
		return others + 1
	}
	return m.Copies()
}

// mapWith returns the map in which the invitation of newcomer ends. before is the current one.
func (o *inviteOptions) mapWith(before *placement.Map, newcomer configs.Node) (*placement.Map, error) {
	next, err := setup.MapWith(before, newcomer.Name, newcomer.Rule)
	if err != nil {
		return nil, err
	}
	joined, err := placement.New(next)
	if err != nil {
		return nil, err
	}

	next.Copies = o.copiesWith(joined, newcomer)
	return placement.New(next)
}

// warnAvailability warns if the invited node, and the copies that come with it, make keys less available.
func (i *inviter) warnAvailability(ctx context.Context) {
	nodes, before, err := app.StatusAndMap(ctx, i.client)
	if err != nil || i.token.Kind != invite.ForNode || i.returning {
		return
	}
	name := i.token.Name
	after, err := i.flags.mapWith(before, configs.Node{Name: name, Rule: i.flags.nodeRule(), Leaf: i.flags.leaf})
	if err != nil { // checkName has reported it
		return
	}

	switch {
	case i.flags.copies != 0 || i.flags.leaf:
		warnAvailability(i.a, before, after, threeCopiesRemedy)
	case before.Copies() == 1 && after.Copies() == 2:
		fmt.Fprintf(i.a.Err, "%s With two copies, a lost disk loses no key, but all keys are unavailable whenever %s "+
			"is off or asleep. A third machine ends that. If %s is often off, invite it with --leaf instead.\n",
			i.a.Err.Warn("Warning:"), prose.AnyOf(neededNodes(after)), name) // also with --quiet
	default:
		warnAvailability(i.a, before, after, "invite "+name+" with --leaf, or "+threeCopiesRemedy)
	}
	warnImpaired(i.a, nodes, before, after, placement.Compare(before, after).Moves)
}

// changeCopies changes the number of copies, unless the current map m has that number.
func (i *inviter) changeCopies(ctx context.Context, m *placement.Map, copies events.Copies) error {
	if copies == m.Copies() {
		return nil
	}
	i.a.Notef("Next, the cluster changes to %s of each key.", app.Count(int(copies), "copy", "copies"))

	// Unless the node has returned, the invitation has warned of the change, and has checked that the copies fit.
	o := changeOptions{yes: true, brief: !i.a.JSON && !i.returning}
	err := changeMap(ctx, i.a, o, edits{copies: copies}.applyTo)

	// The map may have changed despite an error, as when the user has interrupted the display of the progress.
	_, after, statusErr := app.StatusAndMap(context.WithoutCancel(ctx), i.client)
	if statusErr == nil && after.Copies() == copies {
		noteRecorded(i.a, i.config.File, setup.RecordCopies(i.config.File, after))
		i.a.Notef("%s", setup.Survival(after, append(i.members, i.node)))
	} else if err != nil {
		i.adviseCopies(m, copies)
	}
	return err
}

// adviseCopies names the command that completes an invitation which stopped at the map m, before the copies have
// changed. Later invitations would keep the old number.
func (i *inviter) adviseCopies(m *placement.Map, copies events.Copies) {
	fmt.Fprintf(i.a.Err, "%s Each key still has %s. To keep %s, run: %s\n", i.a.Err.Warn("Warning:"),
		app.Count(int(m.Copies()), "copy", "copies"), copies, i.a.CommandLine("dht apply --copies "+copies.String()))
}
