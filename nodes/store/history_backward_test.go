package store_test

import (
	"bytes"
	"errors"
	"fmt"
	"math"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"dht/events"
	"dht/nodes/history"
	"dht/nodes/history/replay"
	"dht/nodes/store"
)

// scanBackward returns all lines up to the first error, the oldest first.
func (l *timeline) scanBackward(between func()) (lines []history.Line, err error) {
	return l.scanBackwardFor(history.Query{To: math.MaxInt64}, between)
}

func (l *timeline) scanBackwardFor(q history.Query, between func()) (lines []history.Line, err error) {
	q.Backward = true
	for {
		page, err := l.journal.History(q, 4000)
		lines = append(lines, page.Lines...)
		if page.Next == (history.Position{}) {
			slices.Reverse(lines)
			return lines, err
		}
		q.Cursor = page.Next
		q.Baseline = page.Reached.Earliest == 0
		between()
	}
}

func sameLine(a, b history.Line) bool {
	inBaseline := a.Earliest == 0 && b.Earliest == 0
	sameTime := inBaseline || a.Interval == b.Interval
	return sameTime && a.Version == b.Version && bytes.Equal(a.Key, b.Key) && a.Size == b.Size
}

func TestHistory_BackwardMirrorsForward(t *testing.T) {
	for seed := range 8 {
		withTimeline(t, seed, func(l *timeline) {
			l.writeUntilMerges(8)
			l.journal.KeepHistory(time.Hour, l.historyBytes()/2) // so that there is a baseline
			l.pass(0)
			l.journal.KeepHistory(time.Hour, 0)
			l.crashAt(50, true)
			l.must(l.apply(events.Record{Key: []byte("long"), Value: make([]byte, 300<<10), Version: l.clock.Next()}))
			want := l.scan(history.Query{To: math.MaxInt64}, func() {})
			got, err := l.scanBackward(func() { l.must(l.write()) })
			if err != nil || !slices.EqualFunc(got, want, sameLine) {
				l.Errorf("seed %d: got %d lines and %v, want the %d of a forward scan", seed, len(got), err, len(want))
			}
		})
	}
}

func TestHistory_BackwardEndsAtDamage(t *testing.T) {
	flip := func(b []byte) []byte { return bytes.Replace(b, []byte(`"crc":"`), []byte(`"crc":'`), 1) }
	for name, tc := range map[string]struct {
		suffix string
		damage func([]byte) []byte
	}{
		"a changed byte": {".jsonl", flip},
		"a short file":   {".jsonl", func(b []byte) []byte { return b[:len(b)/2] }},
		"an empty file":  {".jsonl", func([]byte) []byte { return nil }},
		"a changed mark": {".marks", flip},
	} {
		withTimeline(t, 1, func(l *timeline) {
			l.writeUntilMerges(4)
			names, _ := l.disk.Names(historyDir)
			file := names[slices.IndexFunc(names, func(n string) bool { return strings.HasSuffix(n, tc.suffix) })]
			path := filepath.Join(historyDir, file)
			l.disk.SetContent(path, tc.damage(l.disk.Content(path)))
			if lines, err := l.scanBackward(func() {}); len(lines) == 0 || !errors.Is(err, events.ErrCorrupt) {
				l.Errorf("%s: got %d lines and %v, want some lines and ErrCorrupt", name, len(lines), err)
			}

			l.must(l.journal.Close())
			for _, repair := range []bool{false, true} {
				found, err := store.CheckHistory("data", l.options, repair)
				if err != nil || len(found) != 1 || found[0].File != "history/"+file {
					l.Errorf("%s: CheckHistory = %v, %v; want the damaged file", name, found, err)
				}
			}
			l.restart(l.disk)
			l.check()
		})
	}
}

// asCluster presents the journal as a cluster of one node. It calls after with each page.
func (l *timeline) asCluster(after func(history.Page)) replay.Cluster {
	m := events.Cluster{Name: "test", Epoch: 1, Copies: 1, Nodes: []events.Member{{Name: "a", Rule: "otherwise"}}}
	return replay.Cluster{Nodes: []string{"a"}, Query: func(_ string, q history.Query) (history.Page, error) {
		page, err := l.journal.History(q, 4000)
		page.Maps = []history.Layout{{Maps: []events.Cluster{m}}}
		after(page)
		return page, err
	}}
}

func (l *timeline) putText(key, value string) {
	l.must(l.apply(events.Record{Key: []byte(key), Value: []byte(value), Version: l.clock.Next()}))
	l.pass(3 * time.Second)
}

func TestHistory_ReadsOnlyRecentFiles(t *testing.T) {
	if testing.Short() {
		t.Skip("writes 45 MB")
	}
	withTimeline(t, 1, func(l *timeline) {
		l.putText("k", "old")
		for range 90 {
			l.putText("filler", strings.Repeat("x", 512<<10))
		}
		l.putText("k", "new")
		scanned := int64(0)
		c := l.asCluster(func(p history.Page) { scanned += p.Scanned })

		log, err := c.Revisions([]byte("k"), 1)
		if err != nil || string(log.Revisions[0].Value) != "new" || !log.More || scanned > 2<<20 {
			l.Errorf("one revision: got %+v, %v after %d bytes", log, err, scanned)
		}
		for since, want := range []string{"[changed] true", "[changed created] false"} {
			list, err := c.Recent(replay.RecentOptions{Prefix: []byte("k"), Since: int64(since)})
			var actions []replay.Action
			for _, b := range list.Bursts {
				actions = append(actions, b.Action)
			}
			if got := fmt.Sprint(actions, list.Bounded); err != nil || got != want {
				l.Errorf("changes since %d: got %s, %v; want %s", since, got, err, want)
			}
		}
	})
}

func TestHistory_TrimmingEndsRevisions(t *testing.T) {
	withTimeline(t, 1, func(l *timeline) {
		for i := range 300 {
			l.putText("k", fmt.Sprint(i, strings.Repeat("x", 600)))
		}
		lines := 0
		log, err := l.asCluster(func(p history.Page) {
			lines += len(p.Lines)
			if lines > 150 {
				l.journal.KeepHistory(time.Hour, 64<<10)
				l.pass(0)
			}
		}).Revisions([]byte("k"), 0)
		if err != nil || len(log.Revisions) == 0 || log.Truncated["a"] == nil {
			l.Fatalf("got %d revisions, %v and the notice %v", len(log.Revisions), err, log.Truncated)
		}
		for i, r := range log.Revisions {
			if !bytes.HasPrefix(r.Value, fmt.Append(nil, 299-i, "x")) {
				l.Fatalf("revision %d is %.10q", i, r.Value)
			}
		}
	})
}
