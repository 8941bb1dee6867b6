package integration_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"dht/client"
	"dht/client/dhttest"
	"dht/client/restore"
	"dht/configs"
	"dht/events"
	"dht/nodes/nodetest/needs"
	"dht/nodes/redis/redistest"
)

// inEachLayout runs test on one machine, which takes no locks, and on three with one and with three copies.
func inEachLayout(t *testing.T, test func(*fixture)) {
	t.Parallel()
	for _, layout := range []struct{ nodes, copies int }{{1, 1}, {3, 1}, {3, 3}} {
		t.Run(fmt.Sprintf("%d nodes, %d copies", layout.nodes, layout.copies), func(t *testing.T) {
			t.Parallel()
			keepHistory := func(c *configs.Config) { c.History = time.Hour }
			f := &fixture{T: t, Cluster: dhttest.NewCluster(t, layout.nodes, dhttest.Copies(layout.copies), keepHistory)}
			f.c = f.Client()
			test(f)
		})
	}
}

// redis sends commands, which are separated by commas, as one pipeline over a new connection.
func (f *fixture) redis(list string) {
	f.Helper()
	conn, err := net.Dial("tcp", f.Nodes[0].Redis)
	f.check(nil, err)
	defer conn.Close()

	var commands [][]string
	for command := range strings.SplitSeq(list, ", ") {
		commands = append(commands, strings.Fields(command))
	}
	replies, err := redistest.Pipeline(conn, commands...)
	f.check(nil, err)
	for _, r := range replies {
		f.check(nil, r.Err)
	}
}

// setUp stores 100 under keys, as a command, and lets history date that.
func (f *fixture) setUp(keys string) {
	f.Helper()
	ctx := client.WithOperation(f.Context(), "set-up")
	for key := range strings.FieldsSeq(keys) {
		f.check(f.c.Put(ctx, []byte(key), []byte("100")))
	}
	f.checkpoint()
}

// awaitRelease waits until history has the writes of the commits so far, whose replies precede the release of
// their keys.
func (f *fixture) awaitRelease() {
	f.dump("")
	f.checkpoint()
}

func (f *fixture) findTransaction(command context.Context) *client.Operation {
	f.Helper()
	f.awaitRelease()
	return f.findCommand(command)
}

// operationOn returns the oldest operation of a program that has changed key.
func (f *fixture) operationOn(key string, o client.RecentOptions) client.Operation {
	f.Helper()
	f.awaitRelease()
	search, err := f.c.SearchMistakes(f.Context(), o)
	f.check(nil, err)
	for !search.Done {
		f.check(nil, search.Next())
	}
	list, err := f.c.RecentChanges(f.Context(), o)
	f.check(nil, err)

	for _, b := range slices.Backward(list.Bursts) {
		hasKey := slices.ContainsFunc(b.Keys, func(k []byte) bool { return string(k) == key })
		if (hasKey || string(b.Prefix) == key) && b.Author.Command() != "set-up" {
			if op := search.Find(b.OperationID); op != nil {
				return *op
			}
		}
	}
	f.Fatalf("no operation has changed %s: %+v", key, list.Bursts)
	return client.Operation{}
}

func (f *fixture) prepareUndo(op client.Operation, change func(*restore.Options)) *restore.Plan {
	f.Helper()
	o := restore.OperationOptions(op)
	o.Expiring = false // as for a script without --expiring
	if change != nil {
		change(&o)
	}
	return f.prepare(op.RestoreTo, o)
}

func (f *fixture) undoWith(op client.Operation, change func(*restore.Options)) {
	f.Helper()
	f.check(f.prepareUndo(op, change).Apply(client.WithOperation(f.Context(), events.KindUndo), nil))
}

// wantSplit checks that the undo of op is refused as want says, and changes nothing.
func (f *fixture) wantSplit(op client.Operation, change func(*restore.Options), want restore.SplitError) {
	f.Helper()
	before := f.dump("")
	_, err := f.prepareUndo(op, change).Apply(f.Context(), nil)

	got, _ := errors.AsType[*restore.SplitError](err)
	if !reflect.DeepEqual(got, &want) {
		f.Errorf("the undo returns %v, want %v", err, &want)
	}
	f.expect("", before)
}

func keyList(keys string) [][]byte { return bytes.Fields([]byte(keys)) }

func TestUndo_RevertsTransactionsWhole(t *testing.T) {
	needs.Time(t)
	// In each, # stands for the number of the shape, so that no two share a folder.
	shapes := []struct {
		name, commands string
		keys           int
	}{
		{"a move", "MULTI, DEL a#/k, SET b#/k x, EXEC", 2},
		{"with a TTL", "MULTI, DEL a#/k, SET b#/k x, DECR c#/k, SET d#/k x EX 7200, EXEC", 4},
		{"a TTL for an old key", "MULTI, INCR a#/k, EXPIRE c#/k 7200, EXEC", 2},
		{"a key that is set and deleted", "MULTI, DEL a#/k, SET b#/k x, SET d#/k x, DEL d#/k, EXEC", 2},
		{"a write of the same value", "MULTI, DEL a#/k, SET c#/k 100, EXEC", 2},
		{"a script", "EVAL redis.call('DEL',KEYS[1]);redis.call('SETEX',KEYS[2],7200,'x') 2 a#/k b#/k", 2},
		{"a rename", "RENAME a#/k b#/k", 2},
		{"two in a pipeline", "MULTI, DEL a#/k, INCR c#/k, EXEC, MULTI, INCR c#/k, SET d#/k x EX 7200, EXEC", 3},
	}

	inEachLayout(t, func(f *fixture) {
		numbered := func(text string, i int) string { return strings.ReplaceAll(text, "#", fmt.Sprint(i)) }
		var old string
		for i := range len(shapes) + 1 {
			old += numbered("a#/k c#/k ", i)
		}
		f.setUp(old)
		want := f.dump("")

		for i, shape := range shapes {
			f.redis(numbered(shape.commands, i))
			op := f.operationOn(numbered("a#/k", i), client.RecentOptions{})
			if op.Count != shape.keys {
				f.Errorf("%s: the operation has the keys %s, want %d", shape.name, op.Keys, shape.keys)
			}
			f.undoWith(op, nil)
			f.expect("", want)
		}

		// A commit without an author.
		key := func(name string) []byte { return []byte(numbered(name, len(shapes))) }
		f.check(nil, f.c.Commit(f.Context(), client.DeleteEntry(key("a#/k")),
			client.PutEntry(key("b#/k"), []byte("x"), client.TTL(time.Hour))))
		f.undoWith(f.operationOn(string(key("a#/k")), client.RecentOptions{}), nil)
		f.expect("", want)
	})
}

func TestUndo_RefusesHalfOfATransfer(t *testing.T) {
	needs.Time(t)
	inEachLayout(t, func(f *fixture) {
		f.setUp("a/1 b/1 a/2 b/2 a/3 b/3")
		want := f.dump("")
		transfer := func(n string) client.Operation {
			f.redis("MULTI, DECRBY a/" + n + " 40, INCRBY b/" + n + " 40, EXEC")
			return f.operationOn("a/"+n, client.RecentOptions{})
		}

		op := transfer("1")
		f.put("b/1", "145")
		f.wantSplit(op, nil, restore.SplitError{Changed: keyList("b/1")})
		f.undoWith(op, func(o *restore.Options) { o.Overwrite = true })
		f.expect("", want)

		// The second account has its old balance again, because it has spent the money.
		op = transfer("2")
		f.put("b/2", "100")
		f.wantSplit(op, nil, restore.SplitError{Changed: keyList("b/2")})
		f.undoWith(op, func(o *restore.Options) { o.Partial = true })
		f.expect("", want)

		op = transfer("3")
		f.wantSplit(f.operationOn("a/3", client.RecentOptions{Prefix: []byte("a/")}), nil, restore.SplitError{Missing: 1})

		// A write between the preview and the undo stops all of it.
		plan := f.prepareUndo(op, nil)
		f.put("b/3", "145")
		r, err := plan.Apply(f.Context(), nil)
		if !errors.Is(err, events.ErrConditionFailed) || r.Restored != 0 || fmt.Sprintf("%s", r.Conflicts) != "[b/3]" {
			f.Errorf("Apply = %+v, %v; want a conflict on b/3, and no write", r, err)
		}
		maps.Copy(want, map[string]string{"a/3": "60", "b/3": "145"})
		f.expect("", want)
	})
}

// The undo is one commit, with a condition on each key unless it overwrites. It is undone as a whole in turn.
func TestUndo_IsOneCommit(t *testing.T) {
	t.Parallel()
	f := start(t, 3)
	f.setUp("from same")
	before := f.dump("")
	command := client.WithOperation(f.Context(), "shop")
	f.check(nil, f.c.Commit(command, client.DeleteEntry([]byte("from")), client.PutEntry([]byte("to"), []byte("100")),
		client.PutEntry([]byte("same"), []byte("100"))))
	op := *f.findTransaction(command)

	plan := f.prepareUndo(op, nil)
	forced := f.prepareUndo(op, func(o *restore.Options) { o.Overwrite = true })
	f.put("from", "theirs")
	if r, err := plan.Apply(f.Context(), nil); !errors.As(err, new(*restore.SplitError)) || r.Restored > 0 {
		t.Errorf("after a key was created again, Apply = %+v, %v; want a SplitError", r, err)
	}
	f.expect("", map[string]string{"from": "theirs", "to": "100", "same": "100"})

	undo := client.WithOperation(f.Context(), events.KindUndo)
	steps := 0
	r, err := forced.Apply(undo, func() { steps++ })
	if err != nil || r.Restored != 2 || steps != 2 || !r.End.After(r.Undo) {
		t.Errorf("with Overwrite, Apply = %+v, %v after %d steps; want 2 keys", r, err, steps)
	}
	f.expect("", before)

	f.put("to", "theirs")
	f.wantSplit(*f.findTransaction(undo), nil, restore.SplitError{Changed: keyList("to")})
}

// Only what the client has sent as a transaction is one. Each of these has a key that the application writes again.
func TestUndo_SparesLaterWritesOfBulkChanges(t *testing.T) {
	needs.Time(t)
	inEachLayout(t, func(f *fixture) {
		f.setUp("pipe/1 pipe/2 del/1 del/2 both/1 both/2 load/1 load/2")
		want := f.dump("")

		for folder, change := range map[string]func(){
			"pipe/": func() { f.redis("INCR pipe/1, INCR pipe/2, INCR pipe/1") },
			"del/":  func() { f.redis("DEL del/1 del/2") },
			"both/": func() { f.redis("INCR both/1, DEL both/1 both/2") },
			"load/": func() {
				f.check(nil, f.c.Commit(client.WithOperation(f.Context(), events.KindLoad),
					client.PutEntry([]byte("load/1"), []byte("x")), client.PutEntry([]byte("load/2"), []byte("x"))))
			},
		} {
			change()
			op := f.operationOn(folder+"2", client.RecentOptions{})
			f.put(folder+"1", "theirs")

			f.undoWith(op, nil)
			want[folder+"1"] = "theirs"
			f.expect("", want)
		}
	})
}

// A hold that has run out is no change by somebody else, and a value that would have expired does not return.
func TestUndo_OfATransactionWithExpiredKeys(t *testing.T) {
	t.Parallel()
	f := start(t, 3)
	f.setUp("a/k")
	want := f.dump("")
	f.put("lease/k", "x", client.TTL(3*time.Second))
	f.checkpoint()

	f.redis("MULTI, INCR a/k, SET hold/k x PX 1500, SET lease/k y, EXEC")
	op := f.operationOn("a/k", client.RecentOptions{})
	expiry, err := f.c.ExpiryTime(f.Context())
	f.check(nil, err)
	needs.Until(t, "both have expired", func() bool {
		now, err := f.c.ExpiryTime(f.Context())
		return err == nil && now.Sub(expiry) > 3*time.Second
	})

	f.undoWith(op, nil)
	f.expect("", want)
}

// A transaction on sessions alone is treated like other writes of keys with a TTL.
func TestUndo_OfATransactionWithOnlyTTLs(t *testing.T) {
	t.Parallel()
	f := start(t, 3)
	f.checkpoint()
	f.redis("MULTI, SET session/k x EX 7200, SET index/k x EX 7200, EXEC")
	f.checkpoint()
	want := f.dump("")

	if list, err := f.c.RecentChanges(f.Context(), client.RecentOptions{}); err != nil || len(list.Bursts) > 0 {
		t.Errorf("without Expiring, the list has %+v, %v; want nothing", list.Bursts, err)
	}
	op := f.operationOn("session/k", client.RecentOptions{Expiring: true})
	f.undoWith(op, nil)
	f.expect("", want)

	f.undoWith(op, func(o *restore.Options) { o.Expiring = true })
	f.expect("", nil)
}

// The undo cannot take a transaction's write from under that of another client.
func TestUndo_OfInterleavedTransactions(t *testing.T) {
	t.Parallel()
	f := start(t, 3)
	f.setUp("a b c")
	command := client.WithOperation(f.Context(), "shop")

	f.check(nil, f.c.Commit(command, client.AddEntry([]byte("a"), -1), client.AddEntry([]byte("b"), 1)))
	f.put("b", "106")
	f.check(nil, f.c.Commit(command, client.AddEntry([]byte("b"), -1), client.AddEntry([]byte("c"), 1)))
	f.wantSplit(*f.findTransaction(command), nil, restore.SplitError{Missing: 1})
}

// To overwrite a key is to discard its later changes, which must not be parts of transactions either.
func TestUndo_OverwriteKeepsLaterTransactionsWhole(t *testing.T) {
	t.Parallel()
	f := start(t, 3)
	f.setUp("a b c")
	want := f.dump("")
	transfer := func(from, to string) client.Operation {
		command := client.WithOperation(f.Context(), "shop")
		f.check(nil, f.c.Commit(command, client.AddEntry([]byte(from), -1), client.AddEntry([]byte(to), 1)))
		return *f.findTransaction(command)
	}
	overwrite := func(o *restore.Options) { o.Overwrite = true }

	transfer("b", "c") // an earlier one is no obstacle
	want["b"], want["c"] = "99", "101"
	first := transfer("a", "b")
	transfer("a", "b")
	f.undoWith(first, overwrite)
	f.expect("", want)

	first = transfer("a", "b")
	previewed := f.prepareUndo(first, overwrite)
	second := transfer("b", "c")
	if r, err := previewed.Apply(f.Context(), nil); !errors.As(err, new(*restore.SplitError)) || !r.Undo.IsZero() {
		t.Errorf("after a transaction since the preview, Apply = %+v, %v; want a SplitError", r, err)
	}
	f.wantSplit(first, overwrite, restore.SplitError{Shared: keyList("b")})
	f.undoWith(second, nil)
	f.undoWith(first, nil)
	f.expect("", want)
}

// At one copy, the keys on a node that is down are missing from the operation, or cannot be read.
func TestUndo_OfATransactionWithAnOwnerDown(t *testing.T) {
	t.Parallel()
	f := start(t, 1)
	f.checkpoint()
	command := client.WithOperation(f.Context(), "shop")
	var entries []client.Entry
	for i := range 30 {
		entries = append(entries, client.PutEntry(fmt.Append(nil, "k/", i), []byte("x")))
	}
	f.check(nil, f.c.Commit(command, entries...))
	want := f.dump("")
	op := *f.findTransaction(command)
	previewed := f.prepareUndo(op, nil)

	f.Nodes[2].Stop()
	if r, err := previewed.Apply(f.Context(), nil); !errors.Is(err, events.ErrOwnerOffline) || r.Restored > 0 {
		t.Errorf("after the preview: Apply = %+v, %v; want ErrOwnerOffline", r, err)
	}
	r, err := f.prepareUndo(op, nil).Apply(f.Context(), nil)
	if !errors.As(err, new(*restore.SplitError)) || !errors.Is(err, events.ErrOwnerOffline) || r.Restored > 0 {
		t.Errorf("Apply = %+v, %v; want a refusal that names the node", r, err)
	}
	f.Nodes[2].Start()
	f.expect("", want)
}

// Beyond the size of a commit, the keys are checked, and then reverted one by one.
func TestUndo_OfManyTransactions(t *testing.T) {
	t.Parallel()
	f := start(t, 3)
	f.checkpoint()
	command := client.WithOperation(f.Context(), "shop")
	for i := range 3 {
		var entries []client.Entry
		for k := range 100 {
			entries = append(entries, client.PutEntry(fmt.Append(nil, "k/", i, k), []byte("x")))
		}
		f.check(nil, f.c.Commit(command, entries...))
	}
	op := *f.findTransaction(command)

	plan := f.prepareUndo(op, nil)
	f.put("k/2 99", "theirs")
	want := f.dump("")
	if _, err := plan.Apply(f.Context(), nil); !errors.As(err, new(*restore.SplitError)) {
		t.Errorf("after a write since the preview, Apply returns %v; want a SplitError", err)
	}
	f.expect("", want)

	f.undoWith(op, func(o *restore.Options) { o.Overwrite = true })
	f.expect("", nil)
}
