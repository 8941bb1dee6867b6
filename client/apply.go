package client

import (
	"context"
	"encoding/json"
	"fmt"
	"time"

	"dht/events"
	"dht/events/quorum"
	"dht/nodes/placement"
)

// Apply has the nodes decide that next follows the cluster map in force, whose epoch is one
// less: more than half of them must be up. It returns when that is decided; then the nodes
// bring their keys to whom they belong, while they serve. To ask again for the same is safe,
// also after [events.ErrUnknown], which says that nobody answered in time. It is
// [events.ErrSuperseded] when somebody else's change was decided before, and
// [events.ErrStaleMap] when next does not follow the map in force. [events.ErrBusy] says that a node
// is just asked for somebody else's. A map with hash tags is [events.ErrRefused] unless the nodes support them.
func (c *Client) Apply(ctx context.Context, next events.Cluster) error {
	value, err := json.Marshal(next)
	if err != nil {
		return fmt.Errorf("encode the cluster map: %w", err)
	}
	m, err := c.Map(ctx)
	if err != nil {
		return err
	}
	defer c.invalidateMap(m)
	if err := c.checkHashTags(ctx, m, next); err != nil {
		return err
	}
	names := m.Names(nil)
	for _, node := range c.preferred(names) {
		ctx, cancel := context.WithTimeout(ctx, applyWithin)
		answer, answered, err := c.applyAt(ctx, node, events.AppendRequests(nil, events.Request{Value: value}))
		cancel()
		switch {
		case err != nil:
			return err
		case !answered:
			continue
		case answer.Code != "":
			return quorum.Refusal(answer)
		}
		return nil
	}
	return fmt.Errorf("%w: no node has answered in time; it may be decided by now: look, or ask again", events.ErrUnknown)
}

// applyWithin is longer than nodes take to decide.
const applyWithin = 5 * time.Second

func (c *Client) applyAt(ctx context.Context, node string, text []byte) (
	answer events.Answer, answered bool, err error) {
	once := message(events.OpApply, text)
	once.Again = nil
	_, err = c.transport.Ask(ctx, node, once, func(reply []byte) bool {
		answers, err := events.AnswersOf(node, events.OpApply, reply, 1)
		if err == nil {
			answer, answered = answers[0], true
		}
		return answered
	})
	return answer, answered, err
}

// Answers reports whether a node responds and is able to serve. It need not be in the cluster map yet. Over TCP only
// members can be reached, so the result is always true there.
func (c *Client) Answers(ctx context.Context, node string) (answers bool) {
	if busOf(c.transport) == nil {
		return true
	}
	info := c.infoFrom(ctx, node)
	return info != nil && !info.Unavailable
}

// checkHashTags refuses next if a node might ignore its hash tags. The nodes check this too, but a node of an older
// release would drop the setting from the proposal and report success.
func (c *Client) checkHashTags(ctx context.Context, m *placement.Map, next events.Cluster) error {
	after, err := placement.Parse(next)
	if err != nil {
		return nil // the node reports that
	}
	for _, name := range m.NeedHashTags(after) {
		if m.Index(name) < 0 && busOf(c.transport) == nil {
			continue // over TCP only members can be reached
		}
		switch info := c.infoFrom(ctx, name); {
		case info == nil:
			return fmt.Errorf("%w: hash_tags needs support from every node, and %s does not respond: start it first; "+
				"nothing was changed", events.ErrRefused, name)
		case !info.HashTags:
			return fmt.Errorf("%w: %s runs a release without hash_tags (%s): upgrade it first; nothing was changed",
				events.ErrRefused, name, info.Build)
		}
	}
	return nil
}

// infoFrom returns a node's info, or nil if the node does not respond within the client's timeout.
func (c *Client) infoFrom(ctx context.Context, node string) (got *events.Info) {
	ctx, cancel := context.WithTimeout(ctx, c.timeout)
	defer cancel()
	for pause := askAgain; got == nil && ctx.Err() == nil; pause *= 2 {
		once, stop := context.WithTimeout(ctx, pause)
		_, _ = c.transport.Ask(once, node, message(events.OpInfo, nil), func(reply []byte) bool {
			if info, err := events.DecodeInfo(reply); err == nil && info.Node == node {
				got = &info
			}
			return got != nil
		})
		if got == nil {
			<-once.Done()
		}
		stop()
	}
	return got
}
