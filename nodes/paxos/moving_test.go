package paxos_test

import (
	"encoding/json"
	"errors"
	"slices"
	"testing"
	"time"

	"dht/events"
	"dht/events/quorum"
	"dht/nodes/nodetest"
)

// ownedBy returns a map of six nodes, in which the three named ones own key.
func ownedBy(epoch uint64, owners ...string) events.Cluster {
	c := events.Cluster{Name: "six", Epoch: epoch, Copies: 3}
	for _, name := range []string{"linux", "mac", "android", "pi", "nas"} {
		rule := `prefix "x"`
		if slices.Contains(owners, name) {
			rule = `prefix "l"`
		}
		c.Nodes = append(c.Nodes, events.Member{Name: name, Rule: rule})
	}
	c.Nodes = append(c.Nodes, events.Member{Name: "rest", Rule: "otherwise"})
	return c
}

// The key moves from mac and android to pi and nas. Linux stays an owner, but has missed the last write.
func TestProposer_MovingKeyKeepsItsWrites(t *testing.T) {
	before := ownedBy(1, "linux", "mac", "android")
	after := ownedBy(2, "linux", "pi", "nas")

	scenario(t, "a prepared ballot ends with its map", before, func(t *testing.T, n *network) {
		n.write("linux", events.OpUpdate, appending("a"))
		n.plant(value("ab"), "mac", "android")
		n.adopt(after)
		n.write("linux", events.OpUpdate, appending("c"))
		n.wantValue("linux", "abc")
	})

	scenario(t, "no offer bypasses the earlier owners", before, func(t *testing.T, n *network) {
		n.plant(value("a"), "mac", "android")
		n.adopt(after)
		n.enableOffers("linux")
		n.slowDown("mac", "android")
		n.write("linux", events.OpUpdate, appending("b"))
		n.wantValue("linux", "ab")
	})

	scenario(t, "level all waits for every earlier owner", before, func(t *testing.T, n *network) {
		n.plant(value("a"), "android")
		n.adopt(after)
		n.slowDown("android")
		if a := n.do("linux", events.OpGet, events.Request{Level: events.LevelAll}); string(a.Value) != "a" {
			t.Errorf("get: %s %q %s, want a", a.Status, a.Value, a.Error)
		}
	})

	scenario(t, "level all needs no fewer earlier owners than a quorum", before, func(t *testing.T, n *network) {
		n.plant(value("a"), "mac", "android")
		n.adopt(after)
		for _, name := range []string{"mac", "android"} {
			info := n.Nodes[name].Info()
			info.Filling = true
			n.Nodes["linux"].Members().RecordInfo(info, events.PathNATS, n.Now())
		}
		n.slowDown("mac", "android")
		if a := n.do("linux", events.OpGet, events.Request{Level: events.LevelAll}); string(a.Value) != "a" {
			t.Errorf("get: %s %q %s, want a", a.Status, a.Value, a.Error)
		}
	})
}

// A read reaches the new owners before the record does, and the earlier owners after they have dropped it.
func TestProposer_SlowReadOfMovingKey(t *testing.T) {
	scenario(t, "finds the record", ownedBy(1, "linux", "mac", "android"), func(t *testing.T, n *network) {
		n.adopt(ownedBy(2, "linux", "pi", "nas"))
		n.route(func(m message) fate {
			if m.op == events.OpGet && (m.to == "mac" || m.to == "android") {
				return fate{delay: quorum.MaxMovingRead + time.Second}
			}
			return fate{}
		})
		get := n.start("linux", events.OpGet, events.Request{Left: 20_000})

		n.wait(10 * time.Millisecond)
		n.plant(value("a"), "linux", "pi", "nas")
		for range quorum.MaxMovingRead/time.Second + 1 {
			n.exchangeInfos()
			n.wait(time.Second)
		}
		if a := get(); string(a.Value) != "a" {
			t.Errorf("get: %s %q %s, want a", a.Status, a.Value, a.Error)
		}
	})
}

// A client repeats a write after stale-map, so that answer must mean that nothing was stored.
func TestProposer_ChangeToOneCopyInterruptsWrite(t *testing.T) {
	for phase, want := range map[events.Op]events.Code{
		events.OpPrepare: events.ErrStaleMap,
		events.OpAccept:  events.ErrUnknown,
	} {
		scenario(t, string(phase), nodetest.Three(1, 3), func(t *testing.T, n *network) {
			n.route(func(m message) fate {
				if m.op == phase {
					return fate{lost: true, delay: 10 * time.Millisecond}
				}
				return fate{}
			})
			write := n.start("linux", events.OpUpdate, appending("a"))
			n.wait(5 * time.Millisecond)
			n.adopt(nodetest.Three(2, 1))
			if a := write(); a.Code != want {
				t.Errorf("got %s %q, want %s", a.Status, a.Error, string(want))
			}
		})
	}
}

// A request that names the sender's map proposes its value like any other, and is not taken for an announcement.
func TestApply_ProposalThatNamesAMap(t *testing.T) {
	scenario(t, "is put to the vote", nodetest.Three(1, 3), func(t *testing.T, n *network) {
		next, err := json.Marshal(nodetest.Three(2, 2))
		if err != nil {
			t.Fatal(err)
		}
		a := n.proposers["linux"].Apply(events.AppendRequests(nil, events.Request{Value: next, Map: n.Map.ID()}))
		if got := n.Nodes["linux"].Map().Epoch(); a.Code != "" || got != 2 {
			t.Errorf("got %s %q and epoch %d, want epoch 2", a.Status, a.Error, got)
		}
	})
}

// A vote on the next map is void once another map has won. It must not continue as a vote on the map after that.
func TestChangeMap_OvertakenVote(t *testing.T) {
	scenario(t, "ends", three, func(t *testing.T, n *network) {
		n.route(func(m message) fate { return fate{lost: m.round == 1, delay: 10 * time.Millisecond} })
		failed := make(chan error, 1)
		go func() {
			_, err := n.proposers["linux"].ChangeMap(nodetest.Three(2, 2))
			failed <- err
		}()
		n.wait(5 * time.Millisecond)
		n.adopt(nodetest.Three(2, 3))

		if err := <-failed; !errors.Is(err, events.ErrStaleMap) {
			t.Errorf("got %v, want ErrStaleMap", err)
		}
		if accepts := n.messages(events.OpAccept); len(accepts) > 0 {
			t.Errorf("the void map was proposed under map %s", accepts[0].Map)
		}
	})
}

// The voters that a change needs have just returned. They do not count as up yet, and their disks are slow.
func TestChangeMap_VotersHaveJustReturned(t *testing.T) {
	scenario(t, "waits for them", three, func(t *testing.T, n *network) {
		table := n.Nodes["linux"].Members()
		n.wait(time.Second)
		for _, name := range []string{"mac", "android"} {
			table.Unanswered(name, time.Now(), time.Now())
		}
		if table.CheckQuorum(time.Now()) == nil {
			t.Fatal("a majority counts as up, so nothing is tested")
		}

		n.route(func(message) fate { return fate{answerDelay: 150 * time.Millisecond} })
		if _, err := n.proposers["linux"].ChangeMap(nodetest.Three(2, 2)); err != nil {
			t.Error(err)
		}
	})
}
