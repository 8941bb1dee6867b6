package client_test

import (
	"errors"
	"fmt"
	"slices"
	"testing"

	"dht/client"
	"dht/nodes/nodetest/needs"
)

func TestReadLog(t *testing.T) {
	needs.Time(t)
	t.Parallel()
	c := newClusterWithTCP(t, example(1, 1))
	clients := c.clientsByRoute()
	cl := clients["one node"]
	log := []byte("audit/")

	// The fourth does not fit in a reply once it is escaped.
	for _, value := range [][]byte{{}, []byte("deleted"), {0xff}, make([]byte, 600_000), []byte("last")} {
		if err := cl.Commit(t.Context(), client.LogEntry(log, value)); err != nil {
			t.Fatal(err)
		}
	}
	c.delete(cl, "audit/0000000000000002")

	var end client.Position
	for route, cl := range clients {
		var got []string
		for e, err := range cl.ReadLog(t.Context(), client.Position{Log: string(log)}) {
			if gap, ok := errors.AsType[*client.LogGapError](err); ok {
				got = append(got, fmt.Sprint("missed ", gap.Missed))
				continue
			}
			got = append(got, fmt.Sprintf("%d %d %.4x %v", e.Number, len(e.Value), e.Value, err))
			end = e.Next
		}

		want := []string{"1 0  <nil>", "missed 1", "3 1 ff <nil>", "4 600000 00000000 <nil>", "5 4 6c617374 <nil>"}
		if !slices.Equal(got, want) {
			t.Errorf("%s: got %q, want %q", route, got, want)
		}
	}

	c.put(cl, "audit/0000000000000005", "last")
	var errs []error
	for _, err := range cl.Log(t.Context(), end) {
		errs = append(errs, err)
	}
	if len(errs) != 1 || !errors.Is(errs[0], client.ErrLogRewound) {
		t.Errorf("after the last entry was replaced: got %v, want ErrLogRewound", errs)
	}
}

func TestLogEntry_InTheClientsMirror(t *testing.T) {
	t.Parallel()
	cl := newCluster(t, example(1, 1)).client()
	log := []byte("audit/")
	m, err := cl.Mirror(t.Context(), log)
	if err != nil {
		t.Fatal(err)
	}
	defer m.Close()

	if err := cl.Commit(t.Context(), client.LogEntry(log, []byte("a")), client.LogEntry(log, []byte("b"))); err != nil {
		t.Fatal(err)
	}
	if value, _ := m.Get(log); string(value) != "2" {
		t.Errorf("the counter is %q, want 2", value)
	}
}
