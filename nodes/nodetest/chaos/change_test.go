//go:build unix

package chaos_test

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"dht/events"
	"dht/nodes/nodetest/needs"
)

// No key is lost if a node is killed during dht scatter.
func TestScatter_NodeKilled(t *testing.T) {
	needs.Time(t)
	const count = 2000
	c := newCluster(t, 3)
	cl := c.client(0)
	var wait sync.WaitGroup
	defer wait.Wait()
	finished, finish := context.WithCancel(t.Context())
	var out, stderr string
	var err error
	wait.Go(func() {
		defer finish()
		out, stderr, err = c.dht("scatter", "--json", "--count", fmt.Sprint(count))
	})
	if !eventually(c.t, startTimeout, func(ctx context.Context) bool {
		stored := 0
		list, err := cl.Status(ctx)
		for _, n := range list {
			stored += n.Info.Keys
		}
		return err == nil && stored > count // about a third of all copies
	}) || finished.Err() != nil {
		t.Fatal("did not catch dht scatter halfway")
	}
	c.stop(3, syscall.SIGKILL)
	<-finished.Done()
	var scattered struct{ Keys, Stored, Missing, Duplicates int }
	if parseErr := json.Unmarshal([]byte(out), &scattered); err != nil || parseErr != nil || scattered.Stored != count {
		t.Errorf("%s%s%v, %v", out, stderr, err, parseErr)
	}
	c.start(3)
	c.awaitReady(3)
	c.awaitConvergence(time.Minute)
}

// The nodes are restarted one by one with a file that raises copies from 1 to 3. From then on every key is found, and
// soon each has its three copies.
func TestChange_MoreCopies(t *testing.T) {
	needs.Time(t)
	const count = 300
	c := newCluster(t, 1)
	cl := c.client()
	c.forEachKey(count, func(key []byte, i int) error {
		_, err := cl.Put(t.Context(), key, text(int64(i)))
		return err
	})
	c.writeFiles(2, 3, defaultRules)
	for i := range nodes {
		c.stop(i, syscall.SIGTERM)
		c.start(i)
		c.awaitReady(i)
	}
	ctx, stop := context.WithCancel(t.Context())
	var wait sync.WaitGroup
	wait.Go(func() {
		for i := 0; ctx.Err() == nil || i < count; i++ {
			r, err := cl.Get(t.Context(), fmt.Append(nil, i%count))
			if err != nil || number(r.Value) != int64(i%count) {
				t.Errorf("get %d: %q, %v", i%count, r.Value, err)
			}
		}
	})
	c.awaitConvergence(time.Minute)
	stop()
	wait.Wait()
}

// Deleted keys do not reappear when a node returns that was down during the deletion, even after the others have merged
// the old values away.
func TestAway_DeletedKeysStayDeleted(t *testing.T) {
	t.Parallel()
	needs.Time(t)
	const count = 300
	c := newCluster(t, 3)
	cl := c.client(0)
	c.forEachKey(count, func(key []byte, _ int) error {
		_, err := cl.Put(t.Context(), key, []byte("a value of old"))
		return err
	})
	c.awaitConvergence(time.Minute)
	c.stop(4, syscall.SIGTERM)
	c.forEachKey(count, func(key []byte, _ int) error { _, err := cl.Delete(t.Context(), key); return err })
	large := bytes.Repeat([]byte("large "), 10_000)
	if !eventually(c.t, startTimeout, func(context.Context) bool {
		c.forEachKey(8, func(key []byte, _ int) error {
			_, err := cl.Put(t.Context(), append(key, " large"...), large)
			return err
		})
		return !slices.ContainsFunc([]int{0, 1, 2, 3}, func(i int) bool {
			return c.journalContains(i, "a value of old")
		})
	}) {
		t.Fatal("the journals are not merged")
	}
	c.start(4)
	c.awaitReady(4)
	if !c.journalContains(4, "a value of old") {
		t.Error("the returning node has no old value, so the test proves nothing")
	}
	c.awaitConvergence(time.Minute)
	c.forEachKey(count, func(key []byte, _ int) error {
		r, err := cl.Get(t.Context(), key)
		if errors.Is(err, events.ErrNotFound) {
			return nil
		}
		return fmt.Errorf("get %s: %q, %w", key, r.Value, err)
	})
}

// forEachKey calls do for count keys concurrently, and retries each call until it succeeds.
func (c *cluster) forEachKey(count int, do func(key []byte, i int) error) {
	c.t.Helper()
	var group errgroup.Group
	group.SetLimit(16)
	for i := range count {
		group.Go(func() (err error) {
			eventually(c.t, startTimeout, func(context.Context) bool { err = do(fmt.Append(nil, i), i); return err == nil })
			return err
		})
	}
	if err := group.Wait(); err != nil {
		c.t.Fatal(err)
	}
}

// journalContains reports whether the journal of node i contains text.
func (c *cluster) journalContains(i int, text string) bool {
	files, _ := filepath.Glob(filepath.Join(c.dir, "data-"+name(i), "*.jsonl"))
	return slices.ContainsFunc(files, func(file string) bool {
		content, err := os.ReadFile(file)
		return err == nil && bytes.Contains(content, []byte(text))
	})
}
