package redis

import (
	"bytes"
	"fmt"
	"strings"
	"sync"
	"time"

	"dht/nodes/access"
	"dht/nodes/redis/command"
	"dht/nodes/redis/database"
	"dht/nodes/redis/lua"
	"dht/nodes/tcp"
	"dht/nodes/tcp/resp"
)

func scriptCommands() []handler {
	const args = " numkeys [key [key ...]] [arg [arg ...]]\n"
	return []handler{
		{name: "EVAL", arity: -3, barrier: true, reply: replyEval, write: true, keys: command.CountedKeys,
			script: true, since: "2.6.0", help: "script" + args + "Run a Lua script atomically."},
		{name: "EVALSHA", arity: -3, barrier: true, reply: replyEval, write: true, keys: command.CountedKeys,
			script: true, since: "2.6.0", help: "sha1" + args + "Run a script that was loaded."},
		{name: "EVALSHA_RO", arity: -3, barrier: true, reply: replyEval, keys: command.CountedKeys, since: "7.0.0",
			script: true, help: "sha1" + args + "Run a script that was loaded, and writes nothing."},
		{name: "EVAL_RO", arity: -3, barrier: true, reply: replyEval, keys: command.CountedKeys, since: "7.0.0",
			script: true, help: "script" + args + "Run a script that writes nothing."},
	}
}

func scriptContainer() []handler {
	return []handler{container("FUNCTION", "7.0.0",
		handler{name: "FLUSH", arity: -2, reply: replyOK, since: "7.0.0",
			help: "[ASYNC|SYNC]\nDelete all functions: there are none."},
		handler{name: "LIST", arity: -2, reply: replyNoFunctions, since: "7.0.0",
			help: "[LIBRARYNAME library-name-pattern] [WITHCODE]\nReturn all functions: there are none."},
	), queueableContainer("SCRIPT", "2.6.0",
		handler{name: "EXISTS", arity: -3, reply: replyScriptExists, since: "2.6.0",
			help: "sha1 [sha1 ...]\nReport whether each script is loaded."},
		handler{name: "FLUSH", arity: -2, reply: replyScriptFlush, role: access.Writer, since: "2.6.0",
			help: "[ASYNC|SYNC]\nRemove all loaded scripts."},
		handler{name: "KILL", arity: 2, reply: replyScriptKill, since: "2.6.0",
			help: "\nNot supported: scripts are stopped at their time limit."},
		handler{name: "LOAD", arity: 3, reply: replyScriptLoad, since: "2.6.0",
			help: "script\nLoad a script, and return its SHA-1."},
	)}
}

func replyNoFunctions(s *session, _ *call) error {
	s.out.Array(0)
	return nil
}

const (
	errUndeclared command.Error = "ERR Script attempted to access a key that is not among its KEYS"
	errNoScript   command.Error = "NOSCRIPT No matching script. Please use EVAL."
	errCrossSlot  command.Error = "CROSSSLOT Keys in request don't hash to the same slot: " +
		"the keys of a script need the same owners"
)

// replyEval runs a script as one transaction, serialized with all other writes to its keys.
func replyEval(s *session, c *call) error {
	keys, args, err := command.CutKeys(c.Args[2:])
	if err != nil {
		return err
	}
	code, err := scriptOf(s, c)
	if err != nil {
		return err
	}
	if !s.server.txns.CanCommit(keys) {
		return s.server.splitError(errCrossSlot)
	}
	return s.atomically(*c, keys, func() error {
		caller := &scriptCaller{session: s, db: c.db}
		r := lua.Run{Keys: c.db.Names(keys), Args: args, ReadOnly: !c.cmd.write, Call: caller.call, Out: &s.out}
		return runScript(s, code, &r)
	})
}

// runScript runs a script in the current transaction. If the script is aborted, its writes are rolled back.
func runScript(s *session, code *lua.Script, r *lua.Run) error {
	undo := s.env.View().Savepoint()
	err := s.server.scripts.machines.Do(code, r)
	if err != nil {
		undo()
		return fmt.Errorf("%w; nothing was done", err)
	}
	return nil
}

// scriptCaller executes the commands of one run of a script.
type scriptCaller struct {
	session *session
	db      database.Number // a SELECT lasts until the script ends
}

// call executes a command and writes the reply to out. It returns the steps that collections have cost.
func (sc *scriptCaller) call(out *resp.Writer, args [][]byte, readOnly bool) (steps int) {
	const bytesPerStep = 32
	codec := &sc.session.env.Codec
	before := codec.Bytes
	begun := len(out.Buf)
	reply, err := sc.session.capture(*out, func() error { return sc.execute(args, readOnly) })
	out.Buf = reply
	if err != nil {
		out.Buf = out.Buf[:begun]
		out.Error(command.ErrorText(err))
	}
	return (codec.Bytes - before) / bytesPerStep
}

func (sc *scriptCaller) execute(args [][]byte, readOnly bool) error {
	s := sc.session
	cmd, err := s.server.lookup(args)
	switch {
	case cmd == nil:
		return command.Error("ERR Unknown Redis command called from script")
	case err != nil:
		return command.Error("ERR Wrong number of args calling Redis command from script")
	case cmd.script || !cmd.isTransactional():
		return command.Error("ERR This Redis command is not allowed from script")
	case readOnly && cmd.write:
		return command.Error("ERR Write commands are not allowed from read-only scripts.")
	case cmd.name == "SELECT":
		return sc.selectDatabase(args[1])
	}
	c := resolveCall(cmd, args, sc.db)
	err = cmd.keys.Each(c.Args, func(key []byte) error {
		if !s.env.View().Declared(key) {
			return errUndeclared
		}
		return nil
	})
	if err != nil {
		return err
	}
	return s.execute(&c)
}

func (sc *scriptCaller) selectDatabase(arg []byte) error {
	db, err := command.ParseDatabase(arg)
	if err != nil {
		return err
	}
	sc.db = db
	sc.session.out.Simple("OK")
	return nil
}

// scriptOf returns the script of an EVAL or EVALSHA call.
func scriptOf(s *session, c *call) (*lua.Script, error) {
	if strings.HasPrefix(c.cmd.name, "EVALSHA") {
		code := s.server.findScript(c.Args[1])
		if code == nil {
			return nil, errNoScript
		}
		return code, nil
	}
	return s.server.scripts.compile(c.Args[1], false, "")
}

func replyScriptLoad(s *session, c *call) error {
	code, err := s.server.scripts.compile(c.Args[2], true, s.tenant())
	if err == nil {
		s.out.Text(code.SHA)
	}
	return err
}

func replyScriptExists(s *session, c *call) error {
	s.out.Array(len(c.Args) - 2)
	for _, name := range c.Args[2:] {
		known := int64(0)
		if s.server.findScript(name) != nil {
			known = 1
		}
		s.out.Int(known)
	}
	return nil
}

func replyScriptFlush(s *session, c *call) error {
	if !validFlushOptions(c.Args[2:]) {
		return command.Error("ERR SCRIPT FLUSH only support SYNC|ASYNC option")
	}
	s.server.scripts.flush()
	s.server.broadcastScriptOp(nil)
	return replyOK(s, c)
}

func replyScriptKill(*session, *call) error {
	return command.Error("NOTBUSY No scripts in execution right now.")
}

// scripts is the script cache and the interpreter pool. It is safe for concurrent use.
type scripts struct {
	machines *lua.Machines

	mu    sync.Mutex // guards the fields below
	cache map[string]*cachedScript
	size  int // total bytes of source
	uses  int // logical clock for LRU eviction
}

type cachedScript struct {
	*lua.Script
	used   int    // value of scripts.uses at the last use
	loaded bool   // by SCRIPT LOAD on this node
	loader string // the user who loaded it, if that user is limited to some keys and is the only one
}

// evictedBefore reports whether k is evicted before other. shares is how much of the cache each loader uses.
func (k *cachedScript) evictedBefore(other *cachedScript, shares map[string]int) bool {
	switch {
	case k.loaded != other.loaded:
		return other.loaded
	case k.loader != other.loader && shares[k.loader] != shares[other.loader]:
		return shares[k.loader] > shares[other.loader]
	}
	return k.used < other.used
}

// Limits of the script cache. Eviction is LRU, but scripts from SCRIPT LOAD go last, because a client that uses EVAL
// has the source and one that uses EVALSHA may not. Among those, the loader with the largest share loses one, so that a
// user limited to some keys cannot evict the scripts of others.
const (
	maxScripts     = 1000
	maxScriptBytes = 4 << 20
)

func newScripts(timeout time.Duration) *scripts {
	return &scripts{machines: lua.NewMachines(timeout), cache: map[string]*cachedScript{}}
}

// find returns the cached script with the given SHA-1, or nil.
func (s *scripts) find(sha string) *lua.Script {
	s.mu.Lock()
	defer s.mu.Unlock()
	known := s.cache[sha]
	if known == nil {
		return nil
	}
	s.uses++
	known.used = s.uses
	return known.Script
}

// compile compiles and caches a script. loaded is true for SCRIPT LOAD; see [cachedScript] for loader.
func (s *scripts) compile(text []byte, loaded bool, loader string) (code *lua.Script, err error) {
	code = s.find(lua.Name(text))
	if code != nil && !loaded {
		return code, nil
	}
	if code == nil {
		if code, err = lua.Compile(bytes.Clone(text)); err != nil {
			return nil, command.Error("ERR " + err.Error())
		}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	known := s.cache[code.SHA]
	if known == nil {
		s.uses++
		known = &cachedScript{Script: code, used: s.uses}
		s.cache[code.SHA] = known
		s.size += len(code.Text)
	}
	if loaded && !known.loaded {
		known.loaded = true
		known.loader = loader
	} else if loaded && known.loader != loader {
		known.loader = ""
	}
	for len(s.cache) > maxScripts || s.size > maxScriptBytes {
		s.evict()
	}
	return code, nil
}

func (s *scripts) evict() {
	shares := map[string]int{}
	for _, known := range s.cache {
		if known.loaded {
			shares[known.loader] += max(len(known.Text), maxScriptBytes/maxScripts)
		}
	}
	var oldest *cachedScript
	for _, known := range s.cache {
		if oldest == nil || known.evictedBefore(oldest, shares) {
			oldest = known
		}
	}
	delete(s.cache, oldest.SHA)
	s.size -= len(oldest.Text)
}

func (s *scripts) flush() {
	s.mu.Lock()
	defer s.mu.Unlock()
	clear(s.cache)
	s.size = 0
}

// handleScriptOp serves [tcp.OpScript]. It returns the script's source, or nil. An empty sha flushes the cache.
func (s *scripts) handleScriptOp(sha []byte) []byte {
	if len(sha) == 0 {
		s.flush()
	} else if known := s.find(string(sha)); known != nil {
		return known.Text
	}
	return nil
}

// findScript returns the script with the given SHA-1 from the cache or from another node, or nil.
func (s *Server) findScript(name []byte) *lua.Script {
	sha := strings.ToLower(string(name))
	if known := s.scripts.find(sha); known != nil || len(sha) != 40 {
		return known
	}
	text := s.broadcastScriptOp([]byte(sha))
	if text == nil {
		return nil
	}
	code, _ := s.scripts.compile(text, false, "")
	return code
}

// scriptWait is how long to wait for the next node's response once one has answered. A client that gets NOSCRIPT as a
// result sends the source.
const scriptWait = 250 * time.Millisecond

// broadcastScriptOp sends [tcp.OpScript] to the other live nodes, and waits for the script or for all responses.
func (s *Server) broadcastScriptOp(sha []byte) (text []byte) {
	texts, n := s.pool.Broadcast(tcp.OpScript, sha)
	var timeout <-chan time.Time
	for range n {
		select {
		case text := <-texts:
			if len(text) > 0 && lua.Name(text) == string(sha) {
				return text
			}
		case <-timeout:
			return nil
		}
		timeout = time.After(scriptWait)
	}
	return nil
}
