package integration_test

import (
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"dht/client"
	"dht/client/internal/transport"
	"dht/client/restore"
	"dht/events"
)

// connection returns a context whose writes look like those of a new Redis connection.
func (f *fixture) connection() context.Context {
	return transport.WithAuthor(f.Context(), events.NewConnection())
}

// mistake returns the newest listed operation that matches.
func (f *fixture) mistake(matches func(client.Operation) bool) client.Operation {
	f.Helper()
	f.checkpoint()
	list, err := f.c.RecentChanges(f.Context(), client.RecentOptions{})
	f.check(nil, err)

	i := slices.IndexFunc(list.Mistakes, matches)
	if i < 0 {
		f.Fatalf("the operation is not among %+v", list.Mistakes)
	}
	return list.Mistakes[i]
}

// find returns the operation of a command, even if it is not listed.
func (f *fixture) find(command context.Context) *client.Operation {
	f.Helper()
	f.checkpoint()
	search, err := f.c.SearchMistakes(f.Context(), client.RecentOptions{})
	f.check(nil, err)
	for !search.Done {
		f.check(nil, search.Next())
	}
	return search.Find(client.OperationID(command))
}

// undo reverts an operation like dht undo, and returns the context of that command.
func (f *fixture) undo(op client.Operation) context.Context {
	f.Helper()
	ctx := client.WithOperation(f.Context(), events.KindUndo)
	f.check(f.prepare(op.RestoreTo, restore.OperationOptions(op)).Apply(ctx, nil))
	return ctx
}

func TestOperationOptions_WithoutAnAuthor(t *testing.T) {
	for name, writer := range map[string]func(*fixture) context.Context{
		"a plain NATS client":         func(f *fixture) context.Context { return f.Context() },
		"connections without a login": (*fixture).connection,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			f := start(t, 3)
			f.checkpoint()
			setUp := client.WithOperation(f.Context(), "load")
			for _, key := range []string{"k/a", "k/b", "k/c"} {
				f.mustWrite(setUp, key, "good")
			}
			f.checkpoint()
			for _, key := range []string{"k/a", "k/b", "k/c"} {
				f.mustWrite(writer(f), key, "wrong")
			}
			f.mustWrite(client.WithOperation(f.Context(), "edit"), "k/b", "newer")

			// Whatever the marks were, let the period of the mistake include the later write.
			op := f.mistake(func(op client.Operation) bool { return op.Author == "" && op.Count == 3 })
			op.End = f.checkpoint()
			op.Bursts[0].End = op.End
			if p := f.prepare(op.RestoreTo, restore.BurstOptions(op.Bursts[0])); len(p.Steps()) != 2 {
				t.Errorf("the undo of the burst has the steps %+v, want two", p.Steps())
			}
			f.undo(op)
			f.expect("", map[string]string{"k/a": "good", "k/b": "newer", "k/c": "good"})
		})
	}
}

func TestOperationOptions_RevertsTheTTLsOfAnImport(t *testing.T) {
	t.Parallel()
	f := start(t, 3)
	f.checkpoint()
	pipe := f.connection()
	for _, key := range []string{"k/a", "k/b", "k/c"} {
		f.mustWrite(pipe, key, "wrong")
	}
	f.check(f.c.Put(pipe, []byte("k/c"), []byte("wrong"), client.TTL(time.Hour)))

	f.undo(f.mistake(func(op client.Operation) bool { return op.Count == 3 }))
	f.expect("", map[string]string{})
}

// keyState is a value of a key, with the commands that it belongs to and the value that each has replaced.
type keyState struct {
	value    string
	replaced map[int]*keyState
}

// Commands write and delete random keys, with values that repeat. They are undone, and so are their undos.
func TestOperationOptions_AnyNumberOfSteps(t *testing.T) {
	for seed, copies := range []int{1, 3} {
		t.Run(fmt.Sprint(copies, " copies"), func(t *testing.T) {
			t.Parallel()
			undoAtRandom(start(t, copies), rand.New(rand.NewPCG(uint64(seed), 0)))
		})
	}
}

func undoAtRandom(f *fixture, random *rand.Rand) {
	const keys, write = 30, -1
	targets := []int{write, write, write, write, 3, 2, 5, 1, 2, 1, 0, write, 11, 10, 0, 3} // what each step undoes

	current := map[string]*keyState{}
	for i := range keys {
		current[fmt.Sprint("k/", i)] = &keyState{}
	}
	var commands []context.Context
	f.checkpoint()

	for step, target := range targets {
		if target == write {
			commands = append(commands, writeAtRandom(f, random, current, step))
			continue
		}

		op := f.find(commands[target])
		if op == nil {
			f.Fatalf("step %d: command %d was not found", step, target)
		}
		commands = append(commands, f.undo(*op))

		belongs := false
		want := map[string]string{}
		for key, now := range current {
			before := now.replaced[target]
			belongs = belongs || before != nil
			if before != nil && before.value != now.value {
				current[key] = &keyState{before.value, map[int]*keyState{step: now}}
				maps.Copy(current[key].replaced, before.replaced)
			}
			if value := current[key].value; value != "" {
				want[key] = value
			}
		}
		f.expect("", want)
		if op.Superseded == belongs {
			f.Errorf("step %d: Superseded is %t for command %d", step, op.Superseded, target)
		}
	}
}

func writeAtRandom(f *fixture, random *rand.Rand, current map[string]*keyState, step int) context.Context {
	ctx := client.WithOperation(f.Context(), "test")
	for _, i := range random.Perm(len(current))[:len(current)*2/3] {
		key := fmt.Sprint("k/", i)
		value := []string{"a", "b", "c", ""}[random.IntN(4)]
		if value != "" || current[key].value != "" {
			f.mustWrite(ctx, key, value)
			current[key] = &keyState{value, map[int]*keyState{step: current[key]}}
		}
	}
	return ctx
}
