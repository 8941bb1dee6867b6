package host_test

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"dht/client"
	"dht/client/monitor"
	"dht/events"
	"dht/nodes/nodetest/needs"
)

// watchRequests returns a function that describes the next request that a monitor shows.
func (l securedNode) watchRequests(t *testing.T) (next func() string) {
	conn, err := client.Dial(l.optionsOf("monitor"))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(conn.Close)

	lines := make(chan monitor.Line, 1000)
	ctx, stop := context.WithTimeout(t.Context(), needs.Patience)
	var watching sync.WaitGroup
	t.Cleanup(watching.Wait)
	t.Cleanup(stop)
	watching.Go(func() {
		defer close(lines)
		filter, _ := monitor.NewFilter(events.NewSubjects(""), "")
		_ = monitor.Watch(ctx, conn, filter, 0, func(line monitor.Line) error {
			lines <- line
			return nil
		})
	})

	// The node starts publishing after a moment.
	reader := l.connect(t, "reader")
	for isShown := false; !isShown && ctx.Err() == nil; {
		_, _ = reader.Get(ctx, []byte("probe"))
		select {
		case line := <-lines:
			isShown = string(line.Key) == "probe"
		case <-time.After(100 * time.Millisecond):
		}
	}

	return func() string {
		for line := range lines {
			if line.Op != "" && string(line.Key) != "probe" {
				return describeRequest(line)
			}
		}
		return "nothing"
	}
}

func describeRequest(l monitor.Line) string {
	words := []string{string(l.Op), string(l.Key), string(l.Outcome), l.Answers[0].Detail}
	if l.Commit != nil {
		words = append(words, l.Commit.Name)
		for _, c := range l.Commit.Changes {
			words = append(words, fmt.Sprintf("[%s %s]", c.Status, c.Key()))
		}
	}
	return strings.Join(slices.DeleteFunc(words, func(word string) bool { return word == "" }), " ")
}

// Monitors and metrics see each transaction once, and none of its steps.
func TestCommit_IsOneRequest(t *testing.T) {
	t.Parallel()
	l := newSecured(t)
	next := l.watchRequests(t)
	want := func(line string) {
		t.Helper()
		if got := next(); got != line {
			t.Fatalf("got %s\nwant %s", got, line)
		}
	}

	writer := l.connect(t, "writer")
	order, old := []byte("order"), []byte("old\xff")
	_ = writer.Commit(t.Context(), client.PutEntry(old, []byte("text")))
	want("commit old\xff stored [stored old\xff]")
	_ = writer.Commit(t.Context(), client.AddEntry(old, 1))
	want("commit old\xff error not a number: value is not an integer or out of range (entry 1)")

	place := []client.Entry{client.DeleteEntry(old), client.PutEntry(order, nil, client.IfAbsent()),
		client.CheckEntry([]byte("closed"), client.IfAbsent())}
	_ = writer.Commit(t.Context(), place...)
	want("commit old\xff stored [deleted old\xff] [stored order]")
	_ = writer.Commit(t.Context(), place...)
	want("commit old\xff unchanged the condition \"absent\" on \"order\" does not hold [unchanged order]")
	_ = writer.Commit(t.Context(), client.DeleteEntry(order), client.DeleteEntry(order))
	want("commit order error bad request: an earlier entry has the same key (entry 2)")

	send, closeConn := l.dialTCP(t, "writer")
	defer closeConn()
	send("MSET", "a", "1", "b", "2")
	want("commit a stored Redis MSET [stored a] [stored b]")
	send("WATCH", "a")
	want("get a found")
	send("SET", "a", "2")
	want("put a stored")
	send("MULTI")
	send("DEL", "b")
	send("EXEC")
	want(`commit a unchanged the watched key "a" has changed Redis MULTI [unchanged a]`)

	counts := l.Info().Requests
	got := fmt.Sprint(counts[events.OpCommit], counts[events.OpUpdate])
	if got != "map[error:2 stored:3 unchanged:2] map[]" {
		t.Errorf("the counts of commits and updates are %s", got)
	}
}
