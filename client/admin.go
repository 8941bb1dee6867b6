package client

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"time"

	"dht/events"
	"dht/events/quorum"
	"dht/nodes/placement"
)

// NodeStatus is one member of the cluster map, as it is now.
type NodeStatus struct {
	Name     string
	Rule     string
	Up       bool
	Expected float64     // share of all keys that the rules give it
	Prefix   bool        // its rule is a prefix: Expected says nothing
	Info     events.Info // of a node that is up
	// Asked and Heard are when, by this machine's clock: the node's own was at Info.Time in between.
	Asked, Heard time.Time
}

// Status asks every node how it is. Nodes that do not answer in time are down,
// and so are, without much waiting, those that all who answer hold for down or have
// lost their routes to; that nobody answers is [events.ErrUnreachable].
func (c *Client) Status(ctx context.Context) ([]NodeStatus, error) {
	m, _ := c.cachedMap()
	overBus := busOf(c.transport) != nil
	d := c.newDiscovery()
	isDown := func(name string) bool {
		return d.round > 0 && reportedDown(d.infos, name) || unreachableFromAll(d.infos, name, overBus)
	}
	enough := func() bool {
		nodes := d.newest().Cluster.Nodes
		if m != nil {
			nodes = m.Cluster().Nodes
		}
		return !slices.ContainsFunc(nodes, func(n events.Member) bool {
			return infoOf(d.infos, n.Name) == nil && !isDown(n.Name)
		})
	}
	if err := c.discover(ctx, d, c.timeout, enough); err != nil {
		return nil, err
	}
	if newest := d.newest(); m == nil || newest.Map.Epoch > m.Epoch() && newest.Cluster.Name == m.Name() {
		adopted, err := c.adoptMap(ctx, d)
		if err != nil {
			return nil, err
		}
		m = cmp.Or(adopted, m)
	}
	if m != nil {
		return d.statusOf(m), nil
	}
	if _, err := c.Map(ctx); err != nil { // nobody stands by the map that was named
		return nil, err
	}
	return c.Status(ctx)
}

// unreachableFromAll reports whether nobody who answered has a way to a node.
func unreachableFromAll(infos []events.Info, name string, overBus bool) bool {
	return !slices.ContainsFunc(infos, func(i events.Info) bool { return !hasLostRoute(i.Links, name, overBus) })
}

// hasLostRoute reports whether a server that has these links has lost its route to a
// node, and no other link to it works, or may work for who does not ask over the
// bus.
func hasLostRoute(links []events.Link, name string, overBus bool) (route bool) {
	for _, l := range links {
		switch {
		case l.To != name:
		case l.State == events.LinkUp, l.State == events.LinkIdle && !overBus:
			return false
		case l.Path == events.PathRoute:
			route = true
		}
	}
	return route
}

func (d *discovery) statusOf(m *placement.Map) (list []NodeStatus) {
	for _, share := range m.Shares().Nodes {
		expected, _ := share.Share.Float64()
		s := NodeStatus{Name: share.Name, Rule: share.Rule, Expected: expected, Prefix: share.Prefix}
		for _, info := range d.infos {
			if info.Node == s.Name && info.Cluster.Name == m.Name() {
				s.Up, s.Info = true, info
				s.Asked, s.Heard = d.roundTrips[s.Name][0], d.roundTrips[s.Name][1]
			}
		}
		list = append(list, s)
	}
	return list
}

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
	for _, node := range c.upFirst(names) {
		ctx, cancel := context.WithTimeout(ctx, applyTimeout)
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

// applyTimeout is longer than nodes take to decide.
const applyTimeout = 5 * time.Second

func (c *Client) applyAt(ctx context.Context, node string, text []byte) (
	answer events.Answer, answered bool, err error) {
	once := idempotentMessage(events.OpApply, text)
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
	info := c.fetchInfo(ctx, node)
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
		switch info := c.fetchInfo(ctx, name); {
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

// fetchInfo returns a node's info, or nil if the node does not respond within the client's timeout.
func (c *Client) fetchInfo(ctx context.Context, node string) (got *events.Info) {
	ctx, cancel := context.WithTimeout(ctx, c.timeout)
	defer cancel()
	for pause := firstRetryDelay; got == nil && ctx.Err() == nil; pause *= 2 {
		once, stop := context.WithTimeout(ctx, pause)
		_, _ = c.transport.Ask(once, node, idempotentMessage(events.OpInfo, nil), func(reply []byte) bool {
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

// ConfirmLoss tells a node whose data is missing that the data is lost for good, so that the node serves again from
// its empty store. It returns [events.ErrRefused] if the node's data is not missing.
func (c *Client) ConfirmLoss(ctx context.Context, node string) error {
	m, err := c.Map(ctx)
	if err != nil {
		return err
	}
	if m.Index(node) < 0 {
		return fmt.Errorf("%w: the cluster has no node %q", events.ErrConfig, node)
	}
	ctx, cancel := context.WithTimeout(ctx, applyTimeout)
	defer cancel()
	request := events.AppendRequests(nil, events.Request{Value: []byte(events.ConfirmLoss)})
	switch answer, answered, err := c.applyAt(ctx, node, request); {
	case err != nil:
		return err
	case !answered:
		return fmt.Errorf("%w from %s: start it, then try again", events.ErrUnreachable, node)
	case answer.Code != "":
		return quorum.Refusal(answer)
	}
	return nil
}

// Moving is how far the nodes are with the last change of the cluster map.
type Moving struct {
	Map  events.MapID
	Left []Leaving // of no node more: the change is over
	// Keys are still to be brought to where they belong, of Total, as far as the nodes know:
	// copies, where each key has several.
	Keys, Total int
	Bytes       int64 // of Keys, about
}

// Leaving is a node that may hold records which belong to others by now.
type Leaving struct {
	Node    string
	Records int  // that it has yet to copy, as far as it knows
	Up      bool // else nobody knows
}

// Moving asks every node how far it is, those too that have left the map. Clients need not
// wait for the end of a change: they are served meanwhile.
func (c *Client) Moving(ctx context.Context) (Moving, error) {
	d := c.newDiscovery()
	err := c.discover(ctx, d, c.timeout, func() bool {
		return !slices.ContainsFunc(involvedNodes(d.newest()), func(name string) bool {
			return infoOf(d.infos, name) == nil && !(d.round > 0 && reportedDown(d.infos, name))
		})
	})
	if err != nil {
		return Moving{}, err
	}
	return moveProgress(d.newest(), d.infos), nil
}

// moveProgress is how far nodes are with the change to the newest map, by what they say.
func moveProgress(newest events.Info, infos []events.Info) Moving {
	change := Moving{Map: newest.Map}
	if !slices.ContainsFunc(newest.Cluster.Nodes, func(n events.Member) bool {
		info := infoOf(infos, n.Name)
		return info != nil && !(info.Map == newest.Map && info.ChangeOver())
	}) {
		return change
	}
	var all keyCounts
	for _, name := range involvedNodes(newest) {
		info := infoOf(infos, name)
		if info == nil {
			change.Left = append(change.Left, Leaving{Node: name})
			continue
		}
		all.add(info)
		if info.Map != newest.Map || !info.Clean || !info.ChangeOver() {
			change.Left = append(change.Left, Leaving{name, info.Repair.Left, true})
		}
	}
	before := events.Copies(0) // nobody knows
	if len(newest.Earlier) > 0 {
		before = newest.Earlier[0].Copies
	}
	change.Keys, change.Total = all.toMove(before, newest.Cluster.Copies)
	if all.keys > 0 {
		change.Bytes = all.bytes / int64(all.keys) * int64(change.Keys)
	}
	return change
}

// keyCounts is what nodes say together of what they hold.
type keyCounts struct {
	keys, misplaced, first, left int
	bytes                        int64
}

func (d *keyCounts) add(i *events.Info) {
	d.keys, d.misplaced, d.bytes = d.keys+i.Keys, d.misplaced+i.Misplaced, d.bytes+i.Bytes
	d.first, d.left = d.first+i.Repair.First, d.left+i.Repair.Left
}

// toMove is how many copies have yet to come to where they belong, and how many had in all. Where a
// key has one owner, or each of them acts alone, who holds it says so; where it has several, they
// look for what they lack, and only what they should hold in the end tells how much that is.
func (d *keyCounts) toMove(before, copies events.Copies) (keys, total int) {
	if copies < 2 {
		return d.left, max(d.left, d.misplaced)
	}
	there := d.keys - d.misplaced
	if keys = max(0, d.first*int(copies)-there); before < 1 {
		return keys, keys
	}
	return keys, max(keys, d.first*int(copies-before)+d.misplaced)
}

// involvedNodes are the nodes of a map and of those before it that are not over, but for those that
// were given up.
func involvedNodes(i events.Info) (names []string) {
	for _, m := range append([]events.Cluster{i.Cluster}, i.Earlier...) {
		for _, n := range m.Nodes {
			gaveUp := m.Epoch < i.Cluster.Lost[n.Name]
			if !gaveUp && !slices.Contains(names, n.Name) {
				names = append(names, n.Name)
			}
		}
	}
	return names
}

func infoOf(infos []events.Info, node string) *events.Info {
	for i := range infos {
		if infos[i].Node == node {
			return &infos[i]
		}
	}
	return nil
}

// Explanation says where a key belongs and why, and what the nodes hold of it now.
type Explanation struct {
	Key []byte
	placement.Explanation
	Result                  // what the nodes answer to a get
	Answers []events.Answer // of every node
}

// Explain says how the rules place key, and what each node answers now. The
// result's error is that of [Client.Get]; an explanation comes with it. Where an owner
// has an older version it is left so: a get would bring it the newer one.
func (c *Client) Explain(ctx context.Context, key []byte) (Explanation, error) {
	m, err := c.Map(ctx)
	if err == nil {
		err = events.CheckKey(key)
	}
	if err != nil {
		return Explanation{Key: key, Result: Result{Key: key, Status: events.StatusError}}, err
	}
	if m.Copies() < 2 {
		result, err := c.Get(ctx, key, AllAnswers())
		m, _ = c.cachedMap()
		return explanation(m, result, err), err
	}
	result, err := c.inspect(ctx, m, key)
	if errors.Is(err, events.ErrStaleMap) {
		c.invalidateMap(m)
		if m, err = c.Map(ctx); err == nil {
			result, err = c.inspect(ctx, m, key)
		}
	}
	return explanation(m, result, err), err
}

// explanation is that of r, which ended with err. Who may not ask has heard nobody, and that says nothing of the nodes.
func explanation(m *placement.Map, r Result, err error) Explanation {
	e := Explanation{Key: r.Key, Result: r, Answers: r.Answers()}
	heard := slices.ContainsFunc(e.Answers, func(a events.Answer) bool { return a.Status != events.StatusSilent })
	if m != nil && !heard && errors.Is(err, events.ErrRefused) {
		e.Answers = nil
		for _, name := range m.Names(nil) {
			e.Answers = append(e.Answers, events.Answer{Node: name, Status: events.StatusError, Error: err.Error()})
		}
	}
	if m != nil {
		e.Explanation = m.Explain(r.Key)
	}
	return e
}

// inspect asks every node once what it holds of key.
func (c *Client) inspect(ctx context.Context, m *placement.Map, key []byte) (Result, error) {
	caller := ctx
	ctx, cancel := context.WithTimeout(ctx, c.timeout)
	defer cancel()
	owners := m.Names(m.Owners(key, nil))
	tally := quorum.New(quorum.Question{Op: events.OpGet, Nodes: m.Names(nil), Owners: owners, Map: m.ID(), All: true,
		Need: quorum.Needed(events.LevelQuorum, len(owners))})
	r := events.Request{Key: key, Map: m.ID()}
	q := c.newBroadcast(&quorum.Ask{Op: events.OpGet, Request: &r}, tally, &options{allAnswers: true})
	_, err := c.sendBroadcast(ctx, q)
	outcome := tally.Outcome()
	if err == nil {
		err = outcome.Err
	}
	return resultOf(key, outcome), withContextErr(caller, err)
}

// Enough reports whether so many owners have answered that the key can be read, and
// written, now.
func (e Explanation) Enough() bool {
	need, answered := 1, 0
	if e.Copies > 1 {
		need = quorum.Needed(events.LevelQuorum, len(e.Owners))
	}
	for _, a := range e.Answers {
		if a.Status != events.StatusSilent && slices.Contains(e.Owners, a.Node) {
			answered++
		}
	}
	return answered >= need
}

// Behind reports whether the node called name owns the key, and another owner has a newer
// version. At every-match each has a version of its own.
func (e Explanation) Behind(name string) bool {
	if e.Copies < 2 || !slices.Contains(e.Owners, name) {
		return false
	}
	var own, newest events.Version
	for _, a := range e.Answers {
		if a.Node == name {
			own = a.Under()
			if a.Status == events.StatusSilent {
				return false
			}
		}
		if slices.Contains(e.Owners, a.Node) && a.Under().Compare(newest) > 0 {
			newest = a.Under()
		}
	}
	return own.Compare(newest) < 0
}
