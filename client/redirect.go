package client

import (
	"context"
	"time"

	"dht/events"
)

// nextCoordinator returns the owner to try after a node has answered a write with "nothing was done", because the fault
// may be in that node's own links. It returns "" for other outcomes, and if no other owner responds.
func (c *Client) nextCoordinator(ctx context.Context, last Each, o *options) string {
	m := o.m
	refused := events.CodeOf(last.Err) == events.ErrOwnerOffline && last.Node != ""
	oneEntry := c.router != nil && c.router.entry != nil // that node has tried the next owner itself
	if !refused || oneEntry || m == nil || m.Copies() < 2 {
		return ""
	}
	// A second attempt with less time than the first might only turn a certain failure into an unknown outcome.
	if time.Until(o.deadline) < c.links.Clock.Now().Sub(o.valid.begun) {
		return ""
	}
	ctx, cancel := withDeadline(ctx, o.deadline)
	defer cancel()
	for _, name := range c.rankOwners(m, m.Names(m.Owners(last.Key, nil)), true) {
		if name != last.Node && c.isUp(name) && c.probe(ctx, name) {
			return name
		}
	}
	return ""
}
