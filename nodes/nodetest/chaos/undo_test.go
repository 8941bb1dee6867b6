//go:build unix

package chaos_test

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"dht/client"
	"dht/client/restore"
	"dht/events"
	"dht/nodes/nodetest/needs"
)

const (
	undoCommands = 4
	undoKeys     = 240
	undoLanes    = 6  // goroutines that write, each to its own keys, so that the order of a key's writes is known
	undoKills    = 4  // one per round
	undoSteps    = 40 // writes per lane and round
	otherWriter  = -1
)

// Commands and other writers take random turns on the same keys, while nodes are killed. Each command is one row, and
// its undo changes only keys whose current version it wrote. DHT_SEED repeats the choices of a run, but not its timing.
func TestUndo_AfterKills(t *testing.T) {
	needs.Time(t)
	t.Parallel()
	seed, err := strconv.ParseUint(os.Getenv("DHT_SEED"), 10, 64)
	if err != nil {
		seed = rand.Uint64()
	}

	for _, copies := range []int{1, 3} {
		t.Run(fmt.Sprint("copies=", copies), func(t *testing.T) {
			t.Parallel()
			t.Logf("DHT_SEED=%d", seed)
			random := rand.New(rand.NewPCG(seed, uint64(copies)))
			u := newUndoTest(t, copies)
			for round := range undoKills {
				u.writeAndKill(round, random)
			}
			u.awaitConvergence(startTimeout) // no write with an unknown outcome can take effect afterwards

			rows := u.wantOneRowEach()
			restored := 0
			for _, command := range random.Perm(undoCommands) {
				restored += u.undoAndCheck(command, rows[command])
			}
			if restored == 0 {
				t.Error("the undos restored nothing")
			}
		})
	}
}

// keyWrite is a write that has or may have taken effect. Values are unique, and an empty one is a delete.
type keyWrite struct {
	command int // or otherWriter
	value   string
	unknown bool
}

// keyWrites holds the writes of one key, the oldest first.
type keyWrites []keyWrite

func (writes keyWrites) inDoubt() bool {
	return slices.ContainsFunc(writes, func(w keyWrite) bool { return w.unknown })
}

// mayBeCurrent reports whether a command may have written the current version, given its value.
func (writes keyWrites) mayBeCurrent(command int, value string) bool {
	overwritten := false
	for _, w := range slices.Backward(writes) {
		possible := w.unknown || !overwritten // an unknown write may have been delayed
		if possible && w.command == command && w.value == value {
			return true
		}
		overwritten = overwritten || !w.unknown
	}
	return false
}

// afterUndo returns the values that the undo of a command may leave. Without unknown outcomes, there is only one.
func (writes keyWrites) afterUndo(command int) (values []string) {
	replaced := "" // by the command's last writes
	for _, w := range writes {
		if w.command != command {
			values = append(values, w.value)
			replaced = w.value
		}
	}

	if writes.inDoubt() {
		return append(values, "")
	}
	return []string{replaced}
}

// undoTest is a cluster with history, and a record of what was written to it.
type undoTest struct {
	*cluster
	admin    *client.Client
	writers  []*client.Client
	commands [undoCommands]context.Context
	writes   [undoKeys]keyWrites
}

func newUndoTest(t *testing.T, copies int) *undoTest {
	u := &undoTest{cluster: newCluster(t, copies)}
	text, err := os.ReadFile(u.files[0])
	if err == nil {
		err = os.WriteFile(u.files[0], append([]byte("history = \"7d\"\n"), text...), 0o600)
	}
	if err != nil {
		t.Fatal(err)
	}
	u.retry("turn history on", func(context.Context) error {
		if _, errOut, err := u.dht("apply", u.files[0], "--yes"); err != nil {
			return fmt.Errorf("%w: %s", err, errOut)
		}
		if out, _, _ := u.dht("status"); !strings.Contains(out, "on every running node") {
			return errors.New(out)
		}
		return nil
	})

	u.admin = u.client()
	u.writers = []*client.Client{u.client(), u.clientTCP(0), u.clientTCP(1)}
	u.retry("begin history", func(ctx context.Context) error {
		_, err := u.admin.Checkpoint(ctx)
		return err
	})
	for i := range u.commands {
		u.commands[i] = client.WithOperation(t.Context(), commandKind(i))
	}
	return u
}

func commandKind(command int) string { return "test " + name(command) }

func undoKey(i int) []byte { return fmt.Appendf(nil, "%s/%d", name(i%5), i) }

// retry repeats a step, because any request may fail on a busy machine.
func (u *undoTest) retry(what string, try func(context.Context) error) {
	u.t.Helper()
	var err error
	if !eventually(u.t, startTimeout, func(ctx context.Context) bool { err = try(ctx); return err == nil }) {
		u.t.Fatalf("%s: %v", what, err)
	}
}

// writeAndKill makes random writes, and kills a node amid them. It returns when that node is ready again.
func (u *undoTest) writeAndKill(round int, random *rand.Rand) {
	begun := make(chan struct{}, undoLanes*undoSteps)
	var lanes sync.WaitGroup
	defer lanes.Wait()
	for lane := range undoLanes {
		random := rand.New(rand.NewPCG(random.Uint64(), 0))
		lanes.Go(func() {
			for step := range undoSteps {
				begun <- struct{}{}
				key := random.IntN(undoKeys/undoLanes)*undoLanes + lane
				u.write(key, fmt.Sprintf("%d.%d.%d", round, lane, step), random)
			}
		})
	}

	for range 1 + random.IntN(cap(begun)) {
		<-begun
	}
	victim := random.IntN(nodes)
	u.stop(victim, syscall.SIGKILL)
	u.start(victim)
	u.awaitReady(victim)
}

// write puts or deletes a key as a random author, and records that unless it certainly had no effect.
func (u *undoTest) write(key int, value string, random *rand.Rand) {
	w := keyWrite{command: otherWriter}
	ctx := u.t.Context()
	if random.IntN(3) > 0 {
		w.command = random.IntN(undoCommands)
		ctx = u.commands[w.command]
	}
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()

	var r client.Result
	var err error
	writer := u.writers[random.IntN(len(u.writers))]
	if random.IntN(4) == 0 {
		r, err = writer.Delete(ctx, undoKey(key))
	} else {
		w.value = value
		r, err = writer.Put(ctx, undoKey(key), []byte(value))
	}

	if errors.Is(err, events.ErrInternal) {
		u.t.Errorf("write %s: %v", undoKey(key), err)
	}
	code := events.CodeOf(err) // ErrInternal if it has none
	mayHaveEffect := code == events.ErrUnknown || code == events.ErrInternal
	w.unknown = err != nil && mayHaveEffect
	wrote := err == nil && r.Status != events.StatusAbsent // deleting an absent key writes no version
	if wrote || w.unknown {
		u.writes[key] = append(u.writes[key], w)
	}
}

// wantOneRowEach returns the row of each command in the list of dht undo.
func (u *undoTest) wantOneRowEach() (rows [undoCommands]client.Operation) {
	var list []client.Operation
	u.retry("list the operations", func(ctx context.Context) error {
		search, err := u.admin.SearchMistakes(ctx, client.RecentOptions{})
		for err == nil && !search.Done {
			err = search.Next()
		}
		if err != nil {
			return err
		}
		if len(search.Missing)+len(search.Truncated) > 0 {
			return fmt.Errorf("missing: %v, truncated: %v", search.Missing, search.Truncated)
		}
		list = search.Mistakes
		return nil
	})

	for command := range rows {
		own := slices.DeleteFunc(slices.Clone(list), func(op client.Operation) bool {
			return op.Author.Command() != commandKind(command)
		})
		if len(own) != 1 || own[0].ID != client.OperationID(u.commands[command]) {
			u.t.Fatalf("command %d has %d rows, want one with its ID: %+v", command, len(own), list)
		}
		rows[command] = own[0]
	}
	return rows
}

// keyState is zero for a key that does not exist.
type keyState struct {
	value   string
	version events.Version
}

func (u *undoTest) read() (states [undoKeys]keyState) {
	for key := range states {
		u.retry("read a key", func(ctx context.Context) error {
			r, err := u.admin.Get(ctx, undoKey(key))
			if err == nil {
				states[key] = keyState{string(r.Value), r.Version}
			}
			if errors.Is(err, events.ErrNotFound) {
				return nil
			}
			return err
		})
	}
	return states
}

// undo reverts an operation, and returns the keys that it left alone as uncertain.
func (u *undoTest) undo(op client.Operation) (uncertain [][]byte) {
	u.retry("undo "+op.ID, func(ctx context.Context) error {
		plan, err := restore.Prepare(ctx, u.admin, op.RestoreTo, restore.OperationOptions(op))
		if err != nil {
			return err
		}
		defer plan.Close()

		result, err := plan.Apply(client.WithOperation(ctx, "undo"), nil)
		if result.Restored < len(plan.Steps()) || plan.Gap != nil || len(plan.Unavailable) > 0 {
			return err
		}
		if plan.Uncertain != nil {
			uncertain = plan.Uncertain.Keys
		}
		return nil
	})
	return uncertain
}

// undoAndCheck reverts a command, and returns how many keys that has changed.
func (u *undoTest) undoAndCheck(command int, op client.Operation) (restored int) {
	if command%2 == 0 {
		op.Keys = nil // select by prefix, as the web UI does for a large command
	}
	before := u.read()
	uncertain := u.undo(op)
	after := u.read()

	inDoubt := 0
	for key, writes := range u.writes {
		changed := after[key] != before[key]
		own := writes.mayBeCurrent(command, before[key].value)
		reported := slices.ContainsFunc(uncertain, func(k []byte) bool { return slices.Equal(k, undoKey(key)) })
		due := own && !writes.inDoubt() && !reported
		want := writes.afterUndo(command)

		switch {
		case changed && !own:
			u.t.Errorf("the undo of %d changed %s from %v to %v, which is not its own: %+v",
				command, undoKey(key), before[key], after[key], writes)
		case (changed || due) && !slices.Contains(want, after[key].value):
			u.t.Errorf("the undo of %d took %s from %v to %v, want one of %q: %+v",
				command, undoKey(key), before[key], after[key], want, writes)
		}

		if writes.inDoubt() {
			inDoubt++
		}
		if changed {
			restored++
			u.writes[key] = keyWrites{{command: otherWriter, value: after[key].value}}
		}
	}
	u.t.Logf("the undo of %d restored %d keys and reported %d as uncertain; %d keys have unknown outcomes",
		command, restored, len(uncertain), inDoubt)
	return restored
}
