package integration_test

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"testing"
	"time"

	"dht/client"
	"dht/client/restore"
	"dht/events"
	"dht/nodes/nodetest/needs"
)

// write is a step in the history of a key. An empty value is a delete.
type write struct {
	command int // -1 for any other writer
	value   string
}

// model holds the writes of each key, the oldest first.
type model map[string][]write

func (m model) value(key string) string {
	if len(m[key]) == 0 {
		return ""
	}
	return m[key][len(m[key])-1].value
}

func (m model) state() map[string]string {
	values := map[string]string{}
	for key := range m {
		if value := m.value(key); value != "" {
			values[key] = value
		}
	}
	return values
}

// undo reverts the keys whose current version a command wrote, each to the last value of somebody else.
func (m model) undo(command int) {
	for key, writes := range maps.Clone(m) {
		n := len(writes)
		for n > 0 && writes[n-1].command == command {
			n--
		}
		if replaced := (model{key: writes[:n]}).value(key); replaced != m.value(key) {
			m[key] = append(writes, write{-1, replaced})
		}
	}
}

// mustWrite repeats a write that a stopped node has interrupted.
func (f *fixture) mustWrite(ctx context.Context, key, value string) {
	needs.Until(f, "the write succeeds", func() bool {
		var err error
		if value == "" {
			_, err = f.c.Delete(ctx, []byte(key))
		} else {
			_, err = f.c.Put(ctx, []byte(key), []byte(value))
		}
		return err == nil || errors.Is(err, events.ErrNotFound)
	})
}

// findCommand returns the operation that a command has made.
func (f *fixture) findCommand(command context.Context) *client.Operation {
	f.Helper()
	f.checkpoint()
	search, err := f.c.SearchMistakes(f.Context(), client.RecentOptions{})
	f.check(nil, err)
	for !search.Done {
		f.check(nil, search.Next())
	}

	op := search.Find(client.OperationID(command))
	if op == nil {
		f.Fatalf("the command is not among %+v", search.Mistakes)
	}
	return op
}

// undoCommand reverts a command like dht undo ID, or else by its prefix, like the web UI does for a large one.
func (f *fixture) undoCommand(command context.Context, byPrefix bool) {
	f.Helper()
	op := f.findCommand(command)
	if byPrefix {
		op.Keys = nil
	}
	f.restore(op.RestoreTo, restore.OperationOptions(*op))
}

// Commands and other writers take random turns on the same keys, while nodes stop and start.
func TestOperationOptions_UndoChangesOnlyWhatTheCommandWrote(t *testing.T) {
	for seed := range uint64(2) {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			t.Parallel()
			undoRandomCommands(start(t, 3), rand.New(rand.NewPCG(seed, 0)))
		})
	}
}

func undoRandomCommands(f *fixture, random *rand.Rand) {
	const keys, steps = 30, 150

	var commands []context.Context
	for range 4 {
		commands = append(commands, client.WithOperation(f.Context(), "test"))
	}

	m := model{}
	f.checkpoint()
	for step := range steps {
		key := fmt.Sprintf("%c/%d", 'a'+random.IntN(2), random.IntN(keys/2))
		w := write{random.IntN(len(commands)+2) - 2, fmt.Sprint(step)}
		if m.value(key) != "" && random.IntN(3) == 0 {
			w.value = ""
		}

		ctx := f.Context()
		if w.command >= 0 {
			ctx = commands[w.command]
		}
		f.mustWrite(ctx, key, w.value)
		m[key] = append(m[key], w)

		switch node := f.Nodes[1+random.IntN(2)]; step % 50 {
		case 15:
			node.Stop()
		case 30:
			f.Nodes[1].Start()
			f.Nodes[2].Start()
		case 45:
			f.checkpoint()
		}
	}

	for _, command := range random.Perm(len(commands)) {
		f.undoCommand(commands[command], command%2 == 0)
		m.undo(command)
		f.expect("", m.state())
	}
}

func TestPrepare_AuthorRequiresAnEnd(t *testing.T) {
	_, err := restore.Prepare(t.Context(), nil, time.Now(), restore.Options{Author: "@ada"})
	if !errors.Is(err, events.ErrBadRequest) {
		t.Errorf("got %v, want a bad request", err)
	}
}
