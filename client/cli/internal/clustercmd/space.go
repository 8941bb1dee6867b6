package clustercmd

import (
	"context"
	"fmt"

	"github.com/dustin/go-humanize"

	"dht/client"
	"dht/client/cli/internal/app"
	"dht/events"
	"dht/nodes/heal"
	"dht/nodes/placement"
	"dht/nodes/store/disk"
)

// shortage is a node that lacks the space for the keys that a change gives it.
type shortage struct {
	Node  string `json:"node"`
	Needs int64  `json:"needs"` // bytes, estimated
	Free  int64  `json:"free"`
}

func (s shortage) sizes() string {
	return fmt.Sprintf("it needs about %s, and has %s free", humanize.Bytes(uint64(s.Needs)),
		humanize.Bytes(uint64(s.Free)))
}

// shortages lists the nodes on which a change will not fit. Keys that leave a node free no space in time, because they
// are deleted last.
func (u *usage) shortages(c placement.Change) (list []shortage) {
	arriving := map[string]amount{}
	for i, size := range u.moveSizes(c) {
		if size != nil {
			arriving[c.Moves[i].To] = arriving[c.Moves[i].To].plus(*size)
		}
	}

	for _, n := range c.Nodes {
		if gets := arriving[n.Name]; gets.Keys > 0 {
			d := u.disks[n.Name]
			// The node must have the space for the arriving keys, and a reserve for new writes and for merging its
			// journal.
			needs := disk.Needed(gets.Keys, gets.Bytes) + disk.SpareSpace
			// A size of 0 means that the node's disk is unknown.
			if d.Size > 0 && d.Free < needs {
				list = append(list, shortage{n.Name, needs, d.Free})
			}
		}
	}
	return list
}

// joiningDisk returns the disk of a node that is not in the map yet, or zero if the node does not answer in time.
func joiningDisk(ctx context.Context, c *client.Client, name string) events.Disk {
	ctx, cancel := context.WithTimeout(ctx, client.DefaultTimeout)
	defer cancel()
	reply, err := c.Manage(ctx, name, heal.VerbInfo, nil)
	if err != nil {
		return events.Disk{}
	}
	info, _ := events.DecodeInfo(reply)
	return info.Disk
}

// confirmSpace warns of a change that will not fit, and asks for confirmation.
func confirmSpace(ctx context.Context, a *app.App, o changeOptions, list []shortage) error {
	for _, s := range list {
		fmt.Fprintf(a.Err, "%s: %s.\n", a.Err.Warn("The keys will not fit on "+s.Node), s.sizes())
	}

	if len(list) == 0 || !o.asksAboutRisks() {
		return nil
	}
	return a.ConfirmOrRefuse(ctx, "move them anyway? [y/N] ",
		"nothing was changed; free some space, or run dht balance")
}

// checkSpace refuses a new node if its keys will not fit on its disk d. It also refuses if the further copies
// will not fit on the other nodes.
func (i *inviter) checkSpace(ctx context.Context, d events.Disk, nodes []client.NodeStatus, m *placement.Map) error {
	if m.Index(i.node.Name) >= 0 { // a returning member may still have its keys
		return nil
	}

	after, err := i.flags.mapWith(m, i.node)
	if err != nil {
		return err
	}

	ctx, cancel := context.WithTimeout(ctx, 3*client.DefaultTimeout) // the new machine is waiting
	defer cancel()
	change := placement.Compare(m, after)
	u := measureUsage(ctx, i.client, nodes, m, &change)
	u.disks[i.node.Name] = d
	if list := u.shortages(change); len(list) > 0 {
		less := "a --rule that claims less"
		if after.Copies() > m.Copies() {
			less = "--copies " + m.Copies().String()
		}
		return fmt.Errorf("%w: the keys will not fit on %s: %s; free some space and run dht join again, "+
			"or run dht invite with %s", events.ErrRefused, list[0].Node, list[0].sizes(), less)
	}
	return nil
}
