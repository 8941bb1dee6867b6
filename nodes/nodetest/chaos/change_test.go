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

// TestScatter_NodeKilled: a node that is killed while keys are scattered costs none of them.
func TestScatter_NodeKilled(t *testing.T) {
	needs.Time(t)
	const count = 2000
	c := newCluster(t, 3)
	cl := c.client(0)
	var wait sync.WaitGroup
	defer wait.Wait()
	over, end := context.WithCancel(t.Context())
	var out, faults string
	var err error
	wait.Go(func() {
		defer end()
		out, faults, err = c.dht("scatter", "--json", "--count", fmt.Sprint(count))
	})
	if !eventually(c.t, startsWithin, func(ctx context.Context) bool {
		stored := 0
		list, err := cl.Status(ctx)
		for _, n := range list {
			stored += n.Info.Keys
		}
		return err == nil && stored > count // of three times as many copies
	}) || over.Err() != nil {
		t.Fatal("it did not see the half of it")
	}
	c.end(3, syscall.SIGKILL)
	<-over.Done()
	var scattered struct{ Keys, Stored, Missing, Duplicates int }
	if failed := json.Unmarshal([]byte(out), &scattered); err != nil || failed != nil || scattered.Stored != count {
		t.Errorf("%s%s%v, %v", out, faults, err, failed)
	}
	c.start(3)
	c.awaitReady(3)
	c.awaitAlike(time.Minute)
}

// TestChange_MoreCopies: nodes get a file that wants three copies instead of one, one after
// the other. Once all have it every key is found, and soon each has its copies.
func TestChange_MoreCopies(t *testing.T) {
	needs.Time(t)
	const count = 300
	c := newCluster(t, 1)
	cl := c.client()
	c.each(count, func(key []byte, i int) error { _, err := cl.Put(t.Context(), key, text(int64(i))); return err })
	c.writeFiles(2, 3, alike)
	for i := range nodes {
		c.end(i, syscall.SIGTERM)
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
	c.awaitAlike(time.Minute)
	stop()
	wait.Wait()
}

// TestAway_NothingComesBack: while a node is away keys are deleted, and the others merge
// their journals until only tombstones are left of these. The node brings none back.
func TestAway_NothingComesBack(t *testing.T) {
	t.Parallel()
	needs.Time(t)
	const count = 300
	c := newCluster(t, 3)
	cl := c.client(0)
	c.each(count, func(key []byte, _ int) error {
		_, err := cl.Put(t.Context(), key, []byte("a value of old"))
		return err
	})
	c.awaitAlike(time.Minute)
	c.end(4, syscall.SIGTERM)
	c.each(count, func(key []byte, _ int) error { _, err := cl.Delete(t.Context(), key); return err })
	large := bytes.Repeat([]byte("large "), 10_000)
	if !eventually(c.t, startsWithin, func(context.Context) bool {
		c.each(8, func(key []byte, _ int) error {
			_, err := cl.Put(t.Context(), append(key, " large"...), large)
			return err
		})
		return !slices.ContainsFunc([]int{0, 1, 2, 3}, func(i int) bool { return c.records(i, "a value of old") })
	}) {
		t.Fatal("the journals are not merged")
	}
	c.start(4)
	c.awaitReady(4)
	if !c.records(4, "a value of old") {
		t.Error("it has brought nothing that could come back")
	}
	c.awaitAlike(time.Minute)
	c.each(count, func(key []byte, _ int) error {
		r, err := cl.Get(t.Context(), key)
		if errors.Is(err, events.ErrNotFound) {
			return nil
		}
		return fmt.Errorf("get %s: %q, %w", key, r.Value, err)
	})
}

// each does something with so many keys. What fails is done again.
func (c *cluster) each(count int, do func(key []byte, i int) error) {
	c.t.Helper()
	var group errgroup.Group
	group.SetLimit(16)
	for i := range count {
		group.Go(func() (err error) {
			eventually(c.t, startsWithin, func(context.Context) bool { err = do(fmt.Append(nil, i), i); return err == nil })
			return err
		})
	}
	if err := group.Wait(); err != nil {
		c.t.Fatal(err)
	}
}

// records reports whether a node's journal has a text.
func (c *cluster) records(i int, text string) bool {
	files, _ := filepath.Glob(filepath.Join(c.folder, "data-"+name(i), "*.jsonl"))
	return slices.ContainsFunc(files, func(file string) bool {
		content, err := os.ReadFile(file)
		return err == nil && bytes.Contains(content, []byte(text))
	})
}
