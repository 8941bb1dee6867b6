package clustercmd

import (
	"context"
	"fmt"
	"slices"

	"dht/client/cli/internal/app"
	"dht/configs/setup"
	"dht/events"
	"dht/events/util/prose"
	"dht/nodes/invite"
	"dht/nodes/placement"
)

const threeCopiesRemedy = "keep three copies on three machines"

// warnAvailability warns if keys are less available under after than under before. remedy says how to keep them
// available while one node is down.
func warnAvailability(a *app.App, before, after *placement.Map, remedy string) {
	if loss := availabilityLoss(before, after, remedy); loss != "" {
		a.Notef("%s %s", a.Err.Warn("Warning:"), loss)
	}
}

// availabilityLoss returns the sentence of [warnAvailability], or "" if nothing is lost.
func availabilityLoss(before, after *placement.Map, remedy string) string {
	needed := neededNodes(after)
	// A further copy that adds no spare one, as from one to two, makes each key need a further node.
	largerQuorum := before.Copies() == 1 && after.Copies() != 1

	switch spare := placement.Spare(after.Copies()); {
	case len(needed) > len(neededNodes(before)), len(needed) > 1 && largerQuorum:
		return fmt.Sprintf("Keys will be unavailable whenever %s is off; to avoid that, %s.", prose.AnyOf(needed), remedy)
	case spare < placement.Spare(before.Copies()):
		return fmt.Sprintf("Keys will be unavailable whenever %d of their nodes are off; to avoid that, keep %s copies.",
			spare+1, before.Copies())
	}
	return ""
}

// neededNodes returns the nodes whose failure alone makes some key unavailable.
func neededNodes(m *placement.Map) []string {
	needs := m.Needs(nil, []*placement.Map{}) // with nil, every node would be needed
	return slices.DeleteFunc(m.Names(nil), func(name string) bool { return needs.Tolerates([]string{name}) })
}

// warnAvailability warns if the invited node, together with --copies, makes keys less available.
func (i *inviter) warnAvailability(ctx context.Context) {
	_, before, err := app.StatusAndMap(ctx, i.client)
	if err != nil || i.token.Kind != invite.ForNode || i.returning {
		return
	}

	wanted, _ := setup.MapWith(before, i.token.Name, i.o.nodeRule()) // checkName has reported any error
	remedy := threeCopiesRemedy
	if i.o.copies != 0 {
		wanted.Copies = events.Copies(i.o.copies)
	} else if !i.o.leaf {
		remedy = "invite " + i.token.Name + " with --leaf, or " + remedy
	}

	if after, err := placement.New(wanted); err == nil {
		warnAvailability(i.a, before, after, remedy)
	}
}
