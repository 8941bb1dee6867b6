package integration_test

import (
	"bufio"
	"bytes"
	"context"
	"flag"
	"fmt"
	"math/rand/v2"
	"net"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"dht/client"
	"dht/client/restore"
	"dht/nodes/history"
	"dht/nodes/nodetest/needs"
)

var (
	keyCount  = flag.Int("keys", 1000, "number of keys to delete and restore; measure with -parallel 1")
	dumpCount = flag.Int("dumps", 10, "number of dumps during transfers")
)

// lose stores n keys with the prefix k/ and deletes them. It returns them, and a time at which they existed.
func (f *fixture) lose(n int) (want map[string]string, to time.Time) {
	want = map[string]string{}
	var keys [][]byte
	f.check(f.c.Load(f.Context(), func(yield func(client.Item, error) bool) {
		for i := range n {
			item := client.Item{Key: fmt.Append(nil, "k/", i), Value: fmt.Appendf(nil, "precious%092d", i)}
			if want[string(item.Key)], keys = string(item.Value), append(keys, item.Key); !yield(item, nil) {
				return
			}
		}
	}, func() {}))
	to = f.checkpoint()
	for _, r := range f.c.DeleteMany(f.Context(), keys) {
		f.check(nil, r.Err)
	}
	f.expect("k/", nil)
	return want, to
}

// mergeAway writes garbage until the journals have lost most values that lose has stored. Segments that hold little
// garbage are not merged, so some remain.
func (f *fixture) mergeAway(copies int) {
	left := 0
	needs.Until(f, "the values are not merged away", func() bool {
		for i := range 16 {
			f.put(fmt.Sprint("garbage/", i), strings.Repeat("x", 256<<10))
		}
		left = 0
		files, _ := filepath.Glob(filepath.Join(f.config.Nodes[0].Data, "..", "*", "*.jsonl"))
		for _, name := range files {
			text, err := os.ReadFile(name)
			if err != nil { // merged meanwhile
				return false
			}
			left += bytes.Count(text, []byte("precious"))
		}
		return len(files) > 0 && left < copies/4
	})
	f.Logf("%d of %d copies remain in the journals", left, copies)
}

func (f *fixture) changeRules() {
	m, err := f.c.Map(f.Context())
	f.check(nil, err)
	next := m.Cluster()
	next.Nodes = slices.Clone(next.Nodes)
	next.Nodes[0].Rule, next.Epoch = `prefix "k/"`, next.Epoch+1
	f.check(nil, f.c.Apply(f.Context(), next))
	needs.Until(f, "the keys do not move", func() bool {
		moving, err := f.c.Moving(f.Context())
		return err == nil && moving.Map.Epoch == next.Epoch && len(moving.Left) == 0
	})
}

func TestRestore_AfterMerges(t *testing.T) {
	needs.Speed(t)
	for _, test := range []struct {
		name   string
		copies int
		then   func(*fixture)
	}{
		{"one copy", 1, func(*fixture) {}},
		{"three copies", 3, func(*fixture) {}},
		{"node down", 3, func(f *fixture) { f.Nodes[0].Stop(); f.c = f.Client() }},
		{"new rules", 1, (*fixture).changeRules},
	} {
		t.Run(test.name, func(t *testing.T) {
			t.Parallel()
			f := start(t, test.copies)
			want, to := f.lose(*keyCount)
			f.mergeAway(len(want) * test.copies)
			test.then(f)
			begin, cpu := time.Now(), needs.CPUTime()
			f.restore(to, restore.Options{Prefix: []byte("k/")})
			t.Logf("restored %d keys in %v, with %v of CPU time", len(want), time.Since(begin), needs.CPUTime()-cpu)
			f.expect("k/", want)
		})
	}
}

func TestHistory_NodeMemory(t *testing.T) {
	needs.Speed(t)
	f := start(t, 3)
	_, to := f.lose(*keyCount)
	heap := func() int64 {
		var stats runtime.MemStats
		runtime.GC()
		runtime.ReadMemStats(&stats)
		return int64(stats.HeapAlloc)
	}
	before, extra, lines := heap(), int64(0), 0
	for q, more := (history.Query{From: to.UnixMilli(), To: to.UnixMilli()}), true; more; {
		reply, err := f.c.Manage(t.Context(), "n1", history.Verb, history.EncodeQuery(q, 1<<30))
		f.check(nil, err)
		page, err := history.DecodePage(reply)
		f.check(nil, err)
		q.Cursor, more = page.Next, page.Next != history.Position{}
		lines, extra = lines+len(page.Lines), max(extra, heap()-before)
	}
	t.Logf("a scan of %d lines retained at most %d kB", lines, extra>>10)
	if lines == 0 || extra > 16<<20 {
		t.Error("want some lines, and at most 16 MB")
	}
}

const accounts = 20

// transfer moves money between accounts in Redis transactions until ctx is done.
func transfer(ctx context.Context, addr string) error {
	conn, err := net.Dial("tcp", addr)
	if err != nil {
		return err
	}
	defer conn.Close()
	for replies := bufio.NewReader(conn); ctx.Err() == nil && err == nil; {
		_, err = fmt.Fprintf(conn, "MULTI\r\nDECRBY bank/%d %d\r\nINCRBY bank/%d %[2]d\r\nEXEC\r\nPING\r\n",
			rand.N(accounts), 1+rand.N(50), rand.N(accounts))
		for line := ""; err == nil && line != "+PONG\r\n"; {
			line, err = replies.ReadString('\n')
		}
	}
	return err
}

func TestDumpAt_DuringTransfers(t *testing.T) {
	f := start(t, 3)
	for i := range accounts {
		f.put(fmt.Sprint("bank/", i), "100")
	}
	begin := f.checkpoint()
	ctx, stop := context.WithCancel(t.Context())
	var tellers sync.WaitGroup
	defer tellers.Wait()
	defer stop()
	for _, n := range f.Nodes {
		tellers.Go(func() {
			if err := transfer(ctx, n.Redis); err != nil {
				t.Error(err)
			}
		})
	}
	states := map[string]bool{}
	for i := 0; len(states) < *dumpCount; i++ {
		at := f.checkpoint()
		if i%2 == 1 {
			at = at.Add(-rand.N(at.Sub(begin)))
		}
		balances, total := f.collect(f.c.DumpAt(ctx, at, client.DumpAtOptions{Prefix: []byte("bank/")})), 0
		for _, balance := range balances {
			n, _ := strconv.Atoi(balance)
			total += n
		}
		if states[fmt.Sprint(balances)] = true; total != 100*accounts || i > 1000**dumpCount {
			t.Fatalf("dump %d has the total %d; %d states so far", i, total, len(states))
		}
	}
}
