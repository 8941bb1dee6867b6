package txn

import (
	"fmt"
	"testing"
)

func TestGroupCommit_LargeTransactionsQueue(t *testing.T) {
	g := groupCommit{queues: map[string]*commitQueue{}}
	all := []*Txn{{}, {}, {}}
	for i, member := range all {
		member.Add([]byte("hot"))
		for k := range 100 {
			member.Add(fmt.Append(nil, i, k))
		}
		if leads := g.join(member); leads != (i == 0) {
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
