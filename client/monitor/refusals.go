package monitor

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"sync"
	"time"

	"dht/client"
	"dht/events"
	"dht/nodes/refusal"
)

// keysTimeout bounds how long a report waits for the keys of refusals. It is still useful without them.
const keysTimeout = 2 * time.Second

// AddRefusedKeys adds their keys to the refusals that the nodes have reported. Only an admin with all keys gets them.
func AddRefusedKeys(ctx context.Context, c *client.Client, nodes []client.NodeStatus) {
	var requests sync.WaitGroup
	for i := range nodes {
		n := &nodes[i]
		if !n.Up || len(n.Info.Refusals) == 0 {
			continue
		}

		requests.Go(func() {
			ctx, cancel := context.WithTimeout(ctx, keysTimeout+n.Heard.Sub(n.Asked))
			defer cancel()

			var counts []events.RefusalCount
			reply, err := c.Manage(ctx, n.Name, refusal.ListVerb, nil)
			if err == nil && json.Unmarshal(reply, &counts) == nil {
				n.Info.Refusals = counts
			}
		})
	}
	requests.Wait()
}

// Refusal is a count of refusals on one node.
type Refusal struct {
	Node string
	events.RefusalCount
}

// ongoingWithin is the age up to which refusals count as a current problem, rather than one that may have been fixed.
const ongoingWithin = 10 * time.Minute

// Refusals returns the refusals of all running nodes: the ongoing ones and then the others, each by descending count.
func Refusals(cards []Card) []Refusal {
	var ongoing, past []Refusal
	for _, c := range cards {
		for _, count := range c.Refusals {
			if count.AgeMS < ongoingWithin.Milliseconds() {
				ongoing = append(ongoing, Refusal{c.Name, count})
			} else {
				past = append(past, Refusal{c.Name, count})
			}
		}
	}

	byCount := func(a, b Refusal) int { return cmp.Compare(b.Count, a.Count) }
	slices.SortStableFunc(ongoing, byCount)
	slices.SortStableFunc(past, byCount)
	return append(ongoing, past...)
}

// Problem describes what was refused, where and when.
func (r Refusal) Problem() string {
	age := Roughly(time.Duration(r.AgeMS) * time.Millisecond)
	return fmt.Sprintf("%s (on %s, most recently %s ago)", refusal.Problem(r.RefusalCount), r.Node, age)
}

// Advice returns what the operator can do.
func (r Refusal) Advice() string { return refusal.Advice(r.RefusalCount) }

// refusalsShown is the maximum number of refusals among the [Faults].
const refusalsShown = 5

func refusalFaults(cards []Card) (list []string) {
	all := Refusals(cards)
	for _, r := range all[:min(len(all), refusalsShown)] {
		list = append(list, fmt.Sprintf("%s. To fix that, %s.", r.Problem(), r.Advice()))
	}
	if more := len(all) - refusalsShown; more > 0 {
		list = append(list, fmt.Sprintf("Other kinds of refusals: %d. dht doctor lists them all.", more))
	}
	return list
}
