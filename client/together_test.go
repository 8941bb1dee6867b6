package client_test

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"sync"
	"testing"

	"github.com/nats-io/nats.go"

	"dht/client"
	"dht/events"
	"dht/nodes/nodetest/needs"
)

// getOnBus sends gets to dht.any.get in one message.
func getOnBus(t *testing.T, conn *nats.Conn, gets ...events.Request) []events.Answer {
	t.Helper()
	reply, err := conn.Request("dht.any.get", events.AppendRequests(nil, gets...), needs.Patience)
	if err != nil {
		t.Fatal(err)
	}
	answers, err := events.DecodeAnswers(reply.Data)
	if err != nil || len(answers) != len(gets) {
		t.Fatalf("got %s, %v", reply.Data, err)
	}
	return answers
}

// Commits move money between three accounts, and each reader finds the same sum.
func TestSnapshot_SeesNoHalfOfACommit(t *testing.T) {
	t.Parallel()
	for _, copies := range []events.Copies{1, 3} {
		c := newClusterWithTCP(t, example(1, copies))
		writer, conn := c.client(), c.connect()
		c.awaitReady(writer)
		a, b, d := c.threeKeys()
		keys := [][]byte{a, b, d}

		readers := map[string]func() [][]byte{"dht.any.get": func() (values [][]byte) {
			gets := []events.Request{{Key: a}, {Key: b}, {Key: d}}
			for _, answer := range getOnBus(t, conn, gets...) {
				values = append(values, answer.Value)
			}
			return values
		}}
		for route, cl := range c.clientsByRoute() {
			readers[route] = func() (values [][]byte) {
				for _, r := range cl.GetTogether(t.Context(), keys) {
					if r.Err != nil && !errors.Is(r.Err, events.ErrNotFound) {
						t.Errorf("%s: %v", route, r.Err)
					}
					values = append(values, r.Value)
				}
				return values
			}
		}

		ctx, stop := context.WithCancel(t.Context())
		var transfers sync.WaitGroup
		transfers.Go(func() {
			for i := 0; ctx.Err() == nil; i++ {
				_ = writer.Commit(t.Context(), client.AddEntry(keys[i%3], -7), client.AddEntry(keys[(i+1)%3], 7))
			}
		})

		for name, read := range readers {
			for range needs.Many(50) {
				values, sum := read(), 0
				for _, value := range values {
					n, _ := strconv.Atoi(string(value))
					sum += n
				}
				if sum != 0 {
					t.Errorf("copies = %v, %s: got %s", copies, name, values)
				}
			}
		}
		stop()
		transfers.Wait()
	}
}

func TestSnapshot_EntriesFailAlone(t *testing.T) {
	t.Parallel()
	c := newCluster(t, example(1, 1))
	cl := c.client()
	linux, mac, android := c.threeKeys()
	c.put(cl, string(linux), "value")
	c.kill("mac")
	c.awaitDown("mac")

	conn, err := nats.Connect(c.up["linux"].NATSAddr())
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()

	got := ""
	gets := []events.Request{
		{Key: linux}, {Key: mac}, {Key: android}, {Key: make([]byte, events.MaxKey+1)}, {Key: linux, Head: true},
	}
	for _, a := range getOnBus(t, conn, gets...) {
		got += fmt.Sprintf("[%s %s %d %s]", a.Status, a.Value, a.Bytes, string(a.Code))
	}
	want := "[found value 0 ][error  0 owner-offline][absent  0 ][error  0 bad-request][found  5 ]"
	if got != want {
		t.Errorf("got  %s\nwant %s", got, want)
	}

	limited := getOnBus(t, conn, events.Request{Key: linux, Limit: 2}, events.Request{Key: android})
	if a := limited[0]; a.Code != events.ErrTooLarge || a.Bytes != 5 {
		t.Errorf("with a limit: got %+v", a)
	}

	r := cl.GetTogether(t.Context(), [][]byte{linux, mac})
	if string(r[0].Value) != "value" || !errors.Is(r[1].Err, events.ErrOwnerOffline) {
		t.Errorf("got %+v", r)
	}
	if r := cl.GetTogether(t.Context(), make([][]byte, events.MaxEntries+1)); !errors.Is(r[0].Err, events.ErrTooLarge) {
		t.Errorf("too many keys: got %v", r[0].Err)
	}
}
