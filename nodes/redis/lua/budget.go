package lua

import (
	"errors"
	"fmt"
	"runtime"
	"sync/atomic"
	"time"
	"unsafe"
	"weak"

	glua "github.com/yuin/gopher-lua"
)

// limits are the resources that one run, an execution of a script, may use. A step is one instruction of the
// interpreter, or a comparable amount of work in a library function.
type limits struct {
	maxSteps, maxBytes int
	timeout            time.Duration
}

// maxCallDepth limits nested calls. A stack trace takes time quadratic in the depth.
const maxCallDepth = 1_000

// ErrStopped reports that a script exceeded a limit. The caller must discard its writes.
var ErrStopped = errors.New("the script was stopped")

// budget tracks the resources left to a run. It is the context of the Lua state, which polls it before each
// instruction.
//
// Memory is charged when it is allocated. Once a run has used a quarter of its limit, the budget also keeps weak
// pointers to new tables and strings. At the limit it runs the garbage collector and refunds those that are gone.
type budget struct {
	limits
	steps, bytes int // remaining
	timer        *time.Timer
	timedOut     *atomic.Bool               // set by timer
	tracked      map[weak.Pointer[byte]]int // bytes counted for each object
	err          error                      // wraps ErrStopped
	done         chan struct{}              // always closed; Done returns it to stop the run
}

func newBudget(allowed limits) budget {
	b := budget{limits: allowed, done: make(chan struct{})}
	close(b.done)
	return b
}

// begin starts a run. The caller must call end.
func (b *budget) begin() {
	b.steps = b.maxSteps
	b.bytes = b.maxBytes
	b.err = nil

	// Reuse the timer of the previous run, unless it has fired; see end.
	if b.timer != nil {
		b.timer.Reset(b.timeout)
		return
	}
	timedOut := new(atomic.Bool)
	b.timer = time.AfterFunc(b.timeout, func() { timedOut.Store(true) })
	b.timedOut = timedOut
}

func (b *budget) end() {
	if !b.timer.Stop() { // it may yet set its flag, which must not stop the next run
		b.timer = nil
	}
	b.tracked = nil
}

// Done implements [context.Context]. It counts one step.
func (b *budget) Done() <-chan struct{} {
	b.steps--
	if b.exhausted() {
		return b.done
	}
	return nil
}

// exhausted reports whether the run must stop. If so, b.err is the reason.
func (b *budget) exhausted() bool {
	switch {
	case b.err != nil:
	case b.steps < 0:
		b.err = fmt.Errorf("%w: it took more than %d steps", ErrStopped, b.maxSteps)
	case b.timedOut.Load():
		b.err = fmt.Errorf("%w: it took too long", ErrStopped)
	}
	return b.err != nil
}

// Err implements [context.Context].
func (b *budget) Err() error { return b.err }

// Deadline implements [context.Context].
func (b *budget) Deadline() (time.Time, bool) { return time.Time{}, false }

// Value implements [context.Context].
func (b *budget) Value(any) any { return nil }

// check stops the run if it has exceeded a limit. Every library loop of unbounded length must call it.
func (b *budget) check(l *glua.LState) {
	if b.exhausted() {
		l.RaiseError("%s", b.err.Error())
	}
}

// chargeSteps counts the steps of a library function, and calls check.
func (b *budget) chargeSteps(l *glua.LState, steps int) {
	b.steps -= steps
	b.check(l)
}

// chargeBytes counts memory that is about to be allocated, and calls check.
func (b *budget) chargeBytes(l *glua.LState, bytes int) {
	// If the allocation does not fit, collect garbage. The run is stopped if the allocation still does not fit, or if
	// less than an eighth of the limit was freed. Without that headroom, a script near its limit would collect all the
	// time.
	if bytes > b.bytes && b.err == nil && (b.collect() < b.maxBytes/8 || bytes > b.bytes) {
		b.err = fmt.Errorf("%w: it took more than %d MiB of memory", ErrStopped, b.maxBytes>>20)
	}
	b.bytes -= bytes
	b.check(l)
}

// chargeTable is like chargeBytes, for memory that is freed with t.
func (b *budget) chargeTable(l *glua.LState, t *glua.LTable, bytes int) {
	b.chargeBytes(l, bytes)
	b.track((*byte)(unsafe.Pointer(t)), bytes)
}

// chargeFunction is like chargeBytes, for a new function and the variables that it has captured.
func (b *budget) chargeFunction(l *glua.LState, f *glua.LFunction) {
	const functionCost, variableCost = 128, 64
	bytes := functionCost + variableCost*len(f.Upvalues)
	b.chargeBytes(l, bytes)
	b.track((*byte)(unsafe.Pointer(f)), bytes)
}

// trackString notes that len(s) bytes, which have already been charged, are freed with s.
func (b *budget) trackString(s string) {
	const minTracked = 64 // a shorter string is smaller than its entry
	if len(s) >= minTracked {
		b.track(unsafe.StringData(s), len(s))
	}
}

// track notes that bytes are freed with object. It does nothing until the run has used a quarter of its limit, which
// spares small scripts the cost of weak pointers.
func (b *budget) track(object *byte, bytes int) {
	if b.tracked == nil {
		if b.bytes > b.maxBytes-b.maxBytes/4 {
			return
		}
		b.tracked = map[weak.Pointer[byte]]int{}
	}
	b.tracked[weak.Make(object)] += bytes
}

// collect refunds the tracked objects that are unreachable, and returns their size.
func (b *budget) collect() (freed int) {
	if len(b.tracked) > 0 {
		runtime.GC()
	}
	for object, bytes := range b.tracked {
		if object.Value() == nil {
			freed += bytes
			delete(b.tracked, object)
		}
	}
	b.bytes += freed
	return freed
}
