package txn

import (
	"fmt"
	"testing"

	"dht/events"
)

func TestGroupCommit_LargeTransactionsQueue(t *testing.T) {
	g := groupCommit{queues: map[string]*commitQueue{}}
	all := []*Txn{{}, {}, {}}
	for i, member := range all {
		member.Add([]byte("hot"))
		for k := range 100 {
			member.Add(fmt.Append(nil, i, k))
		}
		if leads := g.join(member, ""); leads != (i == 0) {
			t.Fatalf("transaction %d: join = %v", i, leads)
		}
	}

	if group := g.fill(all[0].queue, []*Txn{all[0]}); len(group) != 2 {
		t.Errorf("the group has %d transactions, want the 2 whose keys fit", len(group))
	}
	g.leave(all[0].queue)
	if all[2].queue == nil {
		t.Error("the third transaction does not lead the next group")
	}
}

// A group commits at its leader's level, and shares its errors. So it has only one level and one tenant.
func TestGroupCommit_SeparatesLevelsAndTenants(t *testing.T) {
	g := groupCommit{queues: map[string]*commitQueue{}}
	for i, member := range []*Txn{
		{level: events.LevelOne},
		{level: events.LevelAll},
		{level: events.LevelAll, Tenant: "shop"},
		{level: events.LevelAll, Tenant: "blog"},
	} {
		member.Add([]byte("hot"))
		if !g.join(member, "") {
			t.Errorf("transaction %d has joined another group", i)
		}
	}
}

// At one copy, a transaction must not come to depend on a node that owns none of its keys.
func TestGroupCommit_SeparatesSoleOwners(t *testing.T) {
	atOneAndThreeCopies(t, "a shared key", func(t *testing.T, f *fixture) {
		var leaders int
		for _, names := range []string{"l1 l2", "l1", "l1 m1", "m2 l1"} {
			member := &Txn{}
			member.Add(keys(names)...)
			if f.groups.join(member, f.soleOwners(member.Keys)) {
				leaders++
			}
		}

		if want := map[events.Copies]int{1: 2, 3: 1}[f.node.Map().Copies()]; leaders != want {
			t.Errorf("there are %d groups, want %d", leaders, want)
		}
	})
}

// A key that is listed twice would conflict with its own lock.
func TestKeySet_HasEachKeyOnce(t *testing.T) {
	var set KeySet
	for n := range 2 * fewKeys {
		for k := range n + 1 {
			set.Add(fmt.Append(nil, k))
		}
		if len(set.Keys) != n+1 || string(set.Keys[n]) != fmt.Sprint(n) {
			t.Fatalf("after adding the keys from 0 to %d, the set is %s", n, set.Keys)
		}
	}
}
