//go:build unix

package keycmd

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/creack/pty"

	"dht/client"
	"dht/client/cli/internal/app"
	"dht/client/cli/internal/term"
	"dht/client/dhttest"
	"dht/configs"
)

// answering returns an App on a terminal whose user always gives one answer.
func answering(t *testing.T, answer string) (*app.App, *strings.Builder) {
	screen, tty, err := pty.Open()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = errors.Join(screen.Close(), tty.Close()) })

	output := new(strings.Builder)
	out := term.New(tty).WithWriter(output)
	prompter := func(string, bool) (string, error) { return answer, nil }
	return &app.App{Out: out, Err: out, Prompter: prompter}, output
}

func TestOffer_ReadsTheChosenLoadWhole(t *testing.T) {
	if testing.Short() {
		t.Skip("starts a cluster")
	}
	c := dhttest.NewCluster(t, 1, func(c *configs.Config) { c.History = time.Hour }).Client()
	if _, err := c.Checkpoint(t.Context()); err != nil {
		t.Fatal(err)
	}

	// The first stretch of a search ends among the older keys.
	const older, newer = 40_000, 100
	load := client.WithOperation(t.Context(), "dht load")
	for part, count := range []int{older, newer} {
		items := make([]client.Item, count)
		for i := range items {
			items[i].Key = fmt.Appendf(nil, "k/%d-%d", part, i)
		}
		for _, r := range c.PutMany(load, items) {
			if r.Err != nil {
				t.Fatal(r.Err)
			}
		}
		if _, err := c.Checkpoint(t.Context()); err != nil {
			t.Fatal(err)
		}
	}

	if _, err := c.Put(client.WithOperation(t.Context(), "dht put"), []byte("k/0-0"), []byte("wrong")); err != nil {
		t.Fatal(err)
	}

	search, err := c.SearchMistakes(t.Context(), client.RecentOptions{})
	if err == nil {
		err = search.Next()
	}
	if err != nil || len(search.Mistakes) != 2 || search.Mistakes[1].Count >= older+newer {
		t.Fatalf("got %d operations, %v; want the put, and a part of the load", len(search.Mistakes), err)
	}
	// Only the baseline has the value that the put has replaced.
	putAction, loadAction := search.Mistakes[0].Bursts[0].Action, search.Mistakes[1].Bursts[0].Action
	if putAction != client.BurstChanged || loadAction != client.BurstCreated {
		t.Errorf("the put has %s its key, and the load has %s its keys", putAction, loadAction)
	}
	if !hasEnough(search.RecentChanges, true, time.Now(), maxSpent) {
		t.Error("the list waits for the start of the load")
	}

	a, output := answering(t, "2")
	op, err := new(undoFlags).offer(t.Context(), a, c, client.RecentOptions{}, search)
	if err != nil || len(op.Keys) != older+newer {
		t.Fatalf("got %d keys, %v; want all %d", len(op.Keys), err, older+newer)
	}
	text := output.String()
	if !strings.Contains(text, "may have begun earlier") || !strings.Contains(text, "looked back to") {
		t.Errorf("the list does not say that it is incomplete:\n%s", output)
	}
}

func TestOffer_OmitsAnOperationWhoseIDMayChange(t *testing.T) {
	operation := func(key string, partial bool) client.Operation {
		return client.Operation{Bursts: []client.Burst{{Count: 1, Prefix: []byte(key), Partial: partial}}}
	}
	for _, done := range []bool{false, true} {
		search := &client.MistakeSearch{Done: done}
		search.Mistakes = []client.Operation{operation("whole", false), operation("cut-off", true)}

		a, output := answering(t, "m")
		a.Prompter = nil
		if _, err := new(undoFlags).offer(t.Context(), a, nil, client.RecentOptions{}, search); err != nil {
			t.Fatal(err)
		}
		if text := output.String(); !strings.Contains(text, "whole") || strings.Contains(text, "cut-off") != done {
			t.Errorf("the search is done: %t; got\n%s", done, text)
		}
	}
}
