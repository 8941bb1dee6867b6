package script

import (
	"errors"
	"fmt"
	"time"

	lua "github.com/yuin/gopher-lua"
)

// bounds are those of one run.
type bounds struct {
	mostSteps, mostBytes int // bytes count that it asks for in all, even if it lets go of them
	within               time.Duration
}

const (
	mostDepth = 1_000   // calls within each other: what tells where an error was takes the square of it
	lookEvery = 1 << 12 // steps between two looks at the clock
)

// ErrStopped is why a script did not end by itself. Nothing of it may count.
var ErrStopped = errors.New("the script was stopped")

// budget is what is left to a run. It is the context of the Lua state, which asks it before each instruction.
type budget struct {
	bounds           // of each run
	steps, bytes int // that are left
	until        time.Time
	err          error         // wraps ErrStopped
	over         chan struct{} // closed
}

func newBudget(most bounds) budget {
	b := budget{bounds: most, over: make(chan struct{})}
	close(b.over)
	return b
}

func (b *budget) begin() {
	b.steps, b.bytes, b.until, b.err = b.mostSteps, b.mostBytes, time.Now().Add(b.within), nil
}

// Done implements [context.Context]: it counts a step.
func (b *budget) Done() <-chan struct{} {
	b.steps--
	if b.steps%lookEvery == 0 || b.steps < 0 {
		b.look()
	}
	if b.err != nil {
		return b.over
	}
	return nil
}

// look stops the run if it has no steps or no time left.
func (b *budget) look() {
	switch {
	case b.err != nil:
	case b.steps < 0:
		b.err = fmt.Errorf("%w: it took more than %d steps", ErrStopped, b.mostSteps)
	case time.Now().After(b.until):
		b.err = fmt.Errorf("%w: it took too long", ErrStopped)
	}
}

// Err implements [context.Context].
func (b *budget) Err() error { return b.err }

// Deadline implements [context.Context].
func (b *budget) Deadline() (time.Time, bool) { return b.until, true }

// Value implements [context.Context].
func (b *budget) Value(any) any { return nil }

// work counts steps that a function of a library takes, and ends the run where there are none left.
func (b *budget) work(l *lua.LState, steps int) {
	before := b.steps
	b.steps -= steps
	if b.steps < 0 || before/lookEvery != b.steps/lookEvery {
		b.look()
	}
	b.check(l)
}

// take counts memory, before it is used.
func (b *budget) take(l *lua.LState, bytes int) {
	if bytes > b.bytes && b.err == nil {
		b.err = fmt.Errorf("%w: it took more than %d MiB of memory", ErrStopped, b.mostBytes>>20)
	}
	b.bytes -= bytes
	b.check(l)
}

func (b *budget) check(l *lua.LState) {
	if b.err != nil {
		l.RaiseError("%s", b.err.Error())
	}
}
