package lua

import (
	"math/rand/v2"
	"runtime"
	"time"

	glua "github.com/yuin/gopher-lua"

	"dht/nodes/tcp/resp"
)

// Run holds the inputs and the output of one execution of a script.
type Run struct {
	Keys, Args [][]byte
	ReadOnly   bool // forbids writes, regardless of the shebang
	// Call executes a command and appends its reply to out. It may retain args. Steps measure the work of a script, and
	// are limited. Call returns how many to charge beyond those of an ordinary command.
	Call func(out *resp.Writer, args [][]byte, readOnly bool) (steps int)
	Out  *resp.Writer // receives the script's result, or the error that ended it
}

// Machines is a pool of Lua interpreters, one per processor and at least two. It is safe for concurrent use.
//
// An interpreter runs one script at a time, within limits on steps, memory and time. Scripts cannot affect later ones,
// because the globals and libraries are read-only. An interpreter whose script exceeded a limit is discarded.
type Machines struct {
	free chan *machine // nil elements are created on first use
	limits
}

// NewMachines returns a pool that stops each run after timeout.
func NewMachines(timeout time.Duration) *Machines {
	n := max(2, runtime.GOMAXPROCS(0))
	// A run may take 10 million steps and 64 MiB.
	all := &Machines{make(chan *machine, n), limits{10_000_000, 64 << 20, timeout}}
	for range n {
		all.free <- nil
	}
	return all
}

// Do runs a script, waiting for a free interpreter if necessary. It writes the script's result or error to r.Out. It
// returns an error only if the script exceeded a limit. That error wraps [ErrStopped], and the caller must discard the
// script's writes.
func (all *Machines) Do(s *Script, r *Run) error {
	m := <-all.free
	if m == nil {
		m = newMachine(all.limits)
	}
	err := m.do(s, r)
	// A script that exceeded a limit may have left much memory behind, so its interpreter is replaced.
	if err != nil {
		m.lua.Close()
		m = nil
	}
	all.free <- m
	return err
}

// machine is a Lua state that runs scripts one at a time. Scripts see its globals and libraries only through read-only
// views; see freeze.
type machine struct {
	lua    *glua.LState
	budget budget
	run    *Run
	proto  int // RESP version of the replies to the script's commands

	globals  *glua.LTable                  // the global variables
	env      *glua.LTable                  // the read-only view of globals that scripts use
	frozen   map[*glua.LTable]*glua.LTable // read-only tables, and the tables that hold their fields
	null     *glua.LUserData               // cjson.null
	random   uint64                        // the state of math.random
	replyBuf []byte                        // reused for the replies to commands

	threads   []*glua.LState // idle threads for protected calls, see protect
	protected int            // protected calls in progress

	coroutines map[*glua.LState]*coroutine // of this run
	current    *glua.LState                // the running coroutine, or nil
}

// The initial and the largest size of a thread's value stack, which gopher-lua calls its registry.
const (
	initialRegisters = 1 << 10
	maxRegisters     = 1 << 18
)

func newMachine(allowed limits) *machine {
	m := &machine{frozen: map[*glua.LTable]*glua.LTable{}, coroutines: map[*glua.LState]*coroutine{},
		budget: newBudget(allowed)}
	m.lua = glua.NewState(glua.Options{SkipOpenLibs: true, CallStackSize: maxCallDepth, MinimizeStackMemory: true,
		RegistrySize: initialRegisters, RegistryMaxSize: maxRegisters, RegistryGrowStep: initialRegisters})
	m.null = m.lua.NewUserData()

	// Open the libraries. The base library has no name, and its functions become globals.
	m.globals = m.lua.NewTable()
	for _, open := range []func() (name string, functions map[string]glua.LValue){m.openBase, m.openTable, m.openMath,
		m.openCoroutine, m.openString, m.openBit, m.openJSON, m.openPack, m.openRedis} {
		name, functions := open()
		library := m.globals
		if name != "" {
			library = m.lua.NewTable()
			m.globals.RawSetString(name, m.freeze(library))
		}
		for name, f := range functions {
			library.RawSetString(name, f)
		}
	}
	m.globals.RawSetString("server", m.globals.RawGetString("redis")) // Valkey's name

	// As in Redis, reading an undefined global is an error.
	unknown := m.lua.NewTable()
	unknown.RawSetString("__index", m.lua.NewFunction(noGlobal))
	m.globals.Metatable = unknown
	m.env = m.newEnv()
	// _G needs a view of its own, because m.env also holds the functions that rewritten code calls; see newEnv.
	m.globals.RawSetString("_G", m.freeze(m.globals))
	m.lua.SetContext(&m.budget)
	return m
}

func noGlobal(l *glua.LState) int {
	l.RaiseError("Script attempted to access nonexistent global variable '%s'", glua.LVAsString(l.Get(2)))
	return 0
}

// freeze returns a read-only view of t. The view is an empty table, so every access to it goes to its metamethods.
// Functions that bypass metamethods must get their table from writable or readable.
func (m *machine) freeze(t *glua.LTable) *glua.LTable {
	cover := m.lua.NewTable()
	meta := m.lua.NewTable()
	meta.RawSetString("__index", t)
	meta.RawSetString("__newindex", m.lua.NewFunction(func(l *glua.LState) int {
		l.RaiseError(readOnly)
		return 0
	}))
	// This hides the metatable, through which a script could reach t.
	meta.RawSetString("__metatable", glua.LFalse)
	cover.Metatable = meta
	m.frozen[cover] = t
	return cover
}

const readOnly = "Attempt to modify a readonly table"

// writable returns argument n, which must be a table that is not frozen.
func (m *machine) writable(l *glua.LState, n int) *glua.LTable {
	t := l.CheckTable(n)
	if _, ok := m.frozen[t]; ok {
		l.Error(glua.LString(readOnly), 0)
	}
	return t
}

// readable returns the table that holds the fields of argument n. The result must not become a value of the script,
// because the script could then modify a frozen table.
func (m *machine) readable(l *glua.LState, n int) *glua.LTable {
	t := l.CheckTable(n)
	if t.Metatable != glua.LNil && m.frozen[t] != nil {
		return m.frozen[t]
	}
	return t
}

// do runs one script. For its result, see [Machines.Do].
func (m *machine) do(s *Script, r *Run) error {
	m.budget.begin()
	defer m.budget.end()

	m.run = &Run{Keys: r.Keys, Args: r.Args, ReadOnly: r.ReadOnly || s.ReadOnly, Call: r.Call}
	m.proto = 2
	m.random = rand.Uint64()
	m.globals.RawSetString("KEYS", m.stringArray(r.Keys))
	m.globals.RawSetString("ARGV", m.stringArray(r.Args))

	// Run the script, and write its result.
	begun := len(r.Out.Buf)
	m.lua.Push(m.function(s.code))
	err := m.lua.PCall(0, 1, nil)
	if err == nil {
		err = m.reply(r.Out, m.lua.Get(-1))
	}

	m.stopCoroutines()
	m.run = nil
	m.lua.SetTop(0)
	if err == nil {
		return nil
	}

	// Discard what was written of the result. An exceeded limit is reported to the caller instead of the client.
	r.Out.Buf = r.Out.Buf[:begun]
	if m.budget.err == nil {
		r.Out.Error(errorMessage(err, s.SHA))
	}
	return m.budget.err
}

// function returns a function that runs code in the environment of scripts.
func (m *machine) function(code *glua.FunctionProto) *glua.LFunction {
	f := m.lua.NewFunctionFromProto(code)
	f.Env = m.env
	return f
}

func (m *machine) stringArray(texts [][]byte) *glua.LTable {
	t := m.lua.CreateTable(len(texts), 0)
	for i, text := range texts {
		t.RawSetInt(i+1, glua.LString(text))
	}
	return t
}
