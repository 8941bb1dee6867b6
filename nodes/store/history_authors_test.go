package store_test

import (
	"bytes"
	"fmt"
	"math"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"dht/events"
	"dht/nodes/history"
	"dht/nodes/store"
	"dht/nodes/store/storetest"
)

// putAs writes one of the quiet keys.
func (l *timeline) putAs(author events.Author) error {
	key := fmt.Append(nil, "k", l.random.IntN(20))
	return l.apply(events.Record{Key: key, Value: fmt.Append(nil, len(l.writes)), Version: l.clock.Next(), Author: author})
}

// checkAuthors verifies that no line has a wrong author, and that those for which needed is true have theirs.
func (l *timeline) checkAuthors(needed func(events.Author) bool) {
	l.Helper()
	q := history.Query{Prefix: []byte("k"), To: math.MaxInt64, Thin: true}
	backward, err := l.scanBackwardFor(q, func() {})
	l.must(err)

	for _, lines := range [][]history.Line{l.scan(q, func() {}), backward} {
		got := map[events.Version]events.Author{}
		for _, line := range lines {
			got[line.Version] = line.Author
		}
		if len(got) == 0 {
			l.Fatal("history is empty")
		}
		for i, w := range l.writes {
			author, stored := got[w.Version]
			excused := author == "" && !needed(w.Author)
			if stored && author != w.Author && !excused {
				l.Fatalf("write %d of %d has the author %q, want %q", i, len(l.writes), author, w.Author)
			}
		}
	}
}

func always(events.Author) bool { return true }

// Each seed fails one disk operation later. A kill loses no command's author, and no crash gives it others' writes.
func TestAuthors_Crash(t *testing.T) {
	for seed := range 60 {
		withTimeline(t, seed, func(l *timeline) {
			command := events.NewCommand("dht load", time.Now()).As("ada")
			authors := []events.Author{command, command, events.NewConnection(), ""}
			write := func() error {
				defer l.pass([]time.Duration{1, 20, 300}[l.random.IntN(3)] * time.Millisecond)
				return l.putAs(authors[l.random.IntN(len(authors))])
			}
			l.must(l.putAs(command))

			last := l.disk.Steps() + 10 + seed
			l.disk.SetFault(func(s storetest.Step) error {
				if s.N > last {
					return storetest.ErrPower
				}
				return nil
			})
			for write() == nil {
			}

			killed := seed%3 > 0
			if killed {
				l.restart(l.disk.Killed())
			} else {
				l.restart(l.disk.PowerLost(l.random))
			}
			for range 5 {
				l.must(l.putAs(""))
			}
			l.checkAuthors(func(a events.Author) bool { return killed && a == command })
		})
	}
}

// After a mark, the log of authors starts over. A kill before the next batch is stored must not lose the earlier ones.
func TestAuthors_KilledWhenTheLogStartsOver(t *testing.T) {
	withTimeline(t, 1, func(l *timeline) {
		command := events.NewCommand("dht load", time.Now())
		l.must(l.putAs(command))
		l.pass(time.Millisecond) // for the mark that ends the pause before this write

		last := l.disk.Steps() + 1 // the next entry of the log
		l.disk.SetFault(func(s storetest.Step) error {
			if s.N > last {
				return storetest.ErrPower
			}
			return nil
		})
		if l.putAs(command) == nil {
			l.Fatal("the second write was stored")
		}

		l.restart(l.disk.Killed())
		l.checkAuthors(always)
	})
}

// A power loss may bring back the authors of a batch that was never stored, after other lines have taken its place.
func TestAuthors_StaleEntry(t *testing.T) {
	withTimeline(t, 1, func(l *timeline) {
		name := filepath.Join(historyDir, "unmarked")
		l.must(l.putAs(events.NewCommand("dht load", time.Now())))
		stale := l.disk.Content(name)

		l.restart(storetest.NewDisk())
		l.must(l.journal.MarkFilled())
		l.pass(3 * time.Second)
		l.must(l.putAs(""))
		l.must(l.putAs(""))
		disk := l.disk.Killed()
		disk.SetContent(name, stale)
		l.restart(disk)
		l.checkAuthors(always)
	})
}

func TestAuthors_SurviveMergesRestartsAndFolds(t *testing.T) {
	withCache(t, 1, func(l *timeline) {
		for round := range 60 {
			for range 3 {
				l.must(l.putAs(events.NewConnection().As("wiki")))
				l.must(l.putAs(events.NewCommand("dht put", time.Now())))
			}
			l.writeCache(8)
			if round%20 == 19 {
				l.restart(l.disk)
				l.checkAuthors(always)
			}
		}
		if len(l.thinFiles()) < 2 || l.historyBytes() > foldBudget {
			l.Errorf("got the thin files %v and %d bytes, want several within the limit", l.thinFiles(), l.historyBytes())
		}
	})
}

func TestAuthors_Erased(t *testing.T) {
	withTimeline(t, 1, func(l *timeline) {
		l.must(l.putAs(events.NewCommand("dht put", time.Now()).As("secret-login")))
		l.pass(3 * time.Second)
		l.must(l.putAs(events.NewCommand("dht put", time.Now()).As("secret-login")))
		disk := l.disk.Killed()
		count := func() (files int) {
			for _, dir := range []string{"data", historyDir} {
				names, _ := disk.Names(dir)
				for _, name := range names {
					isFile := strings.Contains(name, ".") || name == "unmarked"
					if isFile && bytes.Contains(disk.Content(filepath.Join(dir, name)), []byte("secret-login")) {
						files++
					}
				}
			}
			return files
		}

		before := count()
		_, _, err := store.Erase("data", store.Options{FS: disk})
		if after := count(); err != nil || before != 2 || after > 0 {
			l.Errorf("%d files had the login, and %d have it after the erasure: %v; want 2 and 0", before, after, err)
		}
	})
}
