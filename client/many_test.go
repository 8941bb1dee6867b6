package client_test

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"dht/client"
	"dht/events"
	"dht/nodes/nodetest"
)

// narrow is a bus whose messages take a moment and carry 1 MB. On it mac is silent, or every answer to a put is lost.
type narrow struct {
	*inProcess
	losesPuts bool
}

func (n *narrow) Ask(ctx context.Context, to string, m client.Message, take func([]byte) bool) (int, error) {
	time.Sleep(10 * time.Millisecond) // of virtual time
	return n.inProcess.Ask(ctx, to, m, func(reply []byte) bool {
		if m.Op == events.OpPut && n.losesPuts {
			return false
		}
		if len(reply) <= n.MaxMessage() {
			return take(reply)
		}
		list, err := events.DecodeAnswers(reply)
		for i := range list {
			if a := &list[i]; len(a.Value) > 0 {
				*a = events.Answer{Node: a.Node, Status: events.StatusError, Owner: a.Owner, Code: events.ErrTooLarge, Map: a.Map}
			}
		}
		return err == nil && take(events.AppendAnswers(nil, list...))
	})
}

// onNarrow runs check with a client on such a bus.
func onNarrow(t *testing.T, silent string, check func(t *testing.T, bus *narrow, cl *client.Client)) {
	synctest.Test(t, func(t *testing.T) {
		bus := &narrow{inProcess: &inProcess{Cluster: nodetest.NewCluster(t, nodetest.Three(1, 1)), silent: silent}}
		cl := client.New(bus, client.Options{})
		defer cl.Close()
		if _, err := cl.Map(t.Context()); err != nil {
			t.Fatal(err)
		}
		check(t, bus, cl)
	})
}

// Of many puts each fails as one alone does: when the caller's time is over, and when nobody answers.
func TestClient_ManyFailAsOne(t *testing.T) {
	onNarrow(t, "mac", func(t *testing.T, bus *narrow, cl *client.Client) {
		for _, lost := range []bool{false, true} {
			bus.losesPuts = lost
			for _, within := range []time.Duration{100 * time.Millisecond, time.Minute} {
				ctx, cancel := context.WithTimeout(t.Context(), within)
				defer cancel()
				for _, each := range cl.PutMany(ctx, []client.Item{{Key: []byte("m2")}, {Key: []byte("m3")}}) {
					if !errors.Is(each.Err, events.ErrUnknown) {
						t.Errorf("within %v, all answers lost: %v: %s: %v", within, lost, each.Key, each.Err)
					}
				}
			}
		}
	})
}

// What shares no message, as its value is long, waits for nobody whose owner is silent.
func TestClient_ManyLongBesideSilent(t *testing.T) {
	onNarrow(t, "mac", func(t *testing.T, _ *narrow, cl *client.Client) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		long := client.Item{Key: []byte("l3"), Value: make([]byte, 20_000)}
		if each := cl.PutMany(ctx, []client.Item{{Key: []byte("m2")}, long}); each[0].Err == nil || each[1].Err != nil {
			t.Errorf("m2, whose owner is silent: %v; l3: %v", each[0].Err, each[1].Err)
		}
	})
}

// Values that do not fit one message together are asked for side by side.
func TestClient_ManyThatFitNoMessage(t *testing.T) {
	onNarrow(t, "", func(t *testing.T, _ *narrow, cl *client.Client) {
		items, keys := make([]client.Item, 1000), make([][]byte, 1000)
		for i := range items {
			keys[i] = fmt.Append(nil, "l", i)
			items[i] = client.Item{Key: keys[i], Value: make([]byte, 5000)}
		}
		for _, each := range cl.PutMany(t.Context(), items) {
			if each.Err != nil {
				t.Fatalf("put %s: %v", each.Key, each.Err)
			}
		}
		begun := time.Now()
		for _, each := range cl.GetMany(t.Context(), keys) {
			if each.Err != nil || len(each.Value) != 5000 {
				t.Errorf("get %s: %d bytes, %v", each.Key, len(each.Value), each.Err)
			}
		}
		if took := time.Since(begun); took > time.Second {
			t.Errorf("it took %v, and a message 10 ms", took)
		}
	})
}

// besideFrozen runs check with 200 keys, and a client that has yet to find out that mac is frozen.
func besideFrozen(t *testing.T, copies events.Copies, check func(t *testing.T, cl *client.Client, keys [][]byte)) {
	onDeciding(t, example(1, copies), client.Options{}, func(t *testing.T, bus *deciding, cl *client.Client) {
		bus.frozen = "mac"
		keys := make([][]byte, 200)
		for i := range keys {
			keys[i] = fmt.Append(nil, "key ", i)
		}
		check(t, cl, keys)
	})
}

// Many gets turn away from a frozen node together, not one after the other.
func TestClient_ManyGetsBesideFrozen(t *testing.T) {
	besideFrozen(t, 3, func(t *testing.T, cl *client.Client, keys [][]byte) {
		begun := time.Now()
		for _, each := range cl.GetMany(t.Context(), keys) {
			if each.Err != nil {
				t.Fatalf("get %s: %v", each.Key, each.Err)
			}
		}
		if took := time.Since(begun); took > 150*time.Millisecond {
			t.Errorf("it took %v", took)
		}
	})
}

// A put that was answered is done, also if one in front of it has used up the time.
func TestClient_ManyPutsBesideFrozen(t *testing.T) {
	besideFrozen(t, 1, func(t *testing.T, cl *client.Client, keys [][]byte) {
		m, err := cl.Map(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		items := make([]client.Item, len(keys))
		for i, key := range keys {
			items[i].Key = key
		}
		for _, each := range cl.PutMany(t.Context(), items) {
			want := error(nil)
			if m.NodeName(m.Owners(each.Key, nil)[0]) == "mac" {
				want = events.ErrUnknown
			}
			if !errors.Is(each.Err, want) {
				t.Fatalf("put %s: %v, want %v", each.Key, each.Err, want)
			}
		}
	})
}
