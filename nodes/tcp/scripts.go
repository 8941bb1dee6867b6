package tcp

import (
	"fmt"
	"strings"

	"dht/nodes/access"
	"dht/nodes/redis/lua"
	"dht/nodes/tcp/resp"
)

func scriptCommands() []command {
	const args = " numkeys [key [key ...]] [arg [arg ...]]\n"
	return []command{
		{name: "EVAL", arity: -3, barrier: true, reply: replyEval, write: true, keys: countedKeys, since: "2.6.0",
			help: "script" + args + "Run a script in Lua as one step."},
		{name: "EVALSHA", arity: -3, barrier: true, reply: replyEval, write: true, keys: countedKeys, since: "2.6.0",
			help: "sha1" + args + "Run a script that was loaded."},
		{name: "EVALSHA_RO", arity: -3, barrier: true, reply: replyEval, keys: countedKeys, since: "7.0.0",
			help: "sha1" + args + "Run a script that was loaded, and writes nothing."},
		{name: "EVAL_RO", arity: -3, barrier: true, reply: replyEval, keys: countedKeys, since: "7.0.0",
			help: "script" + args + "Run a script that writes nothing."},
	}
}

func scriptContainer() []command {
	return []command{container("FUNCTION", "7.0.0",
		command{name: "FLUSH", arity: -2, reply: replyOK, since: "7.0.0",
			help: "[ASYNC|SYNC]\nDelete all functions: there are none."},
		command{name: "LIST", arity: -2, reply: replyNoFunctions, since: "7.0.0",
			help: "[LIBRARYNAME library-name-pattern] [WITHCODE]\nReturn all functions: there are none."},
	), container("SCRIPT", "2.6.0",
		command{name: "EXISTS", arity: -3, reply: replyScriptExists, since: "2.6.0",
			help: "sha1 [sha1 ...]\nReturn of each script whether it is loaded."},
		command{name: "FLUSH", arity: -2, reply: replyScriptFlush, role: access.Writer, since: "2.6.0",
			help: "[ASYNC|SYNC]\nForget all scripts."},
		command{name: "KILL", arity: 2, reply: replyScriptKill, since: "2.6.0",
			help: "\nRefused: a script ends soon by itself."},
		command{name: "LOAD", arity: 3, reply: replyScriptLoad, since: "2.6.0",
			help: "script\nKeep a script, and return its SHA-1."},
	)}
}

func replyNoFunctions(s *session, _ *call) error {
	s.out.Array(0)
	return nil
}

const (
	errNoScript replyError = "NOSCRIPT No matching script. Please use EVAL."
	errManyKeys replyError = "CROSSSLOT Keys in request don't hash to the same slot: " +
		"the keys of a script need the same owners"
)

// replyEval runs a script as one step, in the order in which all writes of its keys are.
func replyEval(s *session, c *call) error {
	keys, args, err := cutKeys(c.args[2:])
	if err != nil {
		return err
	}
	code, err := s.script(c)
	if err != nil {
		return err
	}
	if !s.server.changeTogether(keys) {
		return s.server.splitError(errManyKeys)
	}
	return s.replyAtomically(keys, func() error {
		r := lua.Run{Keys: keys, Args: args, ReadOnly: !c.cmd.write, Call: s.callFromScript, Out: &s.out}
		return s.run(code, &r)
	})
}

// cutKeys cuts the arguments of a script into keys and others.
func cutKeys(args [][]byte) (keys, others [][]byte, err error) {
	n, err := integer(args[0])
	switch {
	case err != nil:
		return nil, nil, err
	case n > int64(len(args)-1):
		return nil, nil, replyError("ERR Number of keys can't be greater than number of args")
	case n < 0:
		return nil, nil, replyError("ERR Number of keys can't be negative")
	}
	return args[1 : 1+n], args[1+n:], nil
}

// run runs a script within a step. What it wrote does not count where it was stopped.
func (s *session) run(code *lua.Script, r *lua.Run) error {
	database, undo := s.database, s.step.save()
	err := s.server.scripts.machines.Do(code, r)
	s.database = database
	if err != nil {
		undo()
		return fmt.Errorf("%w; nothing was done", err)
	}
	return nil
}

// callFromScript carries out a command of a script, and writes its reply to out.
func (s *session) callFromScript(out *resp.Writer, args [][]byte, readOnly bool) {
	begun := len(out.Buf)
	reply, err := s.keep(*out, func() error { return s.doForScript(args, readOnly) })
	if out.Buf = reply; err != nil {
		out.Buf = out.Buf[:begun]
		out.Error(errorText(err))
	}
}

func (s *session) doForScript(args [][]byte, readOnly bool) error {
	cmd, err := s.server.lookup(args)
	switch {
	case cmd == nil:
		return replyError("ERR Unknown Redis command called from script")
	case err != nil:
		return replyError("ERR Wrong number of args calling Redis command from script")
	case cmd.keys == countedKeys || !cmd.inStep():
		return replyError("ERR This Redis command is not allowed from script")
	case readOnly && cmd.write:
		return replyError("ERR Write commands are not allowed from read-only scripts.")
	}
	err = cmd.keys.each(args, func(key []byte) error {
		if s.step.keys[string(key)] == nil {
			return errUndeclared
		}
		return nil
	})
	if err != nil {
		return err
	}
	return s.do(&call{cmd: cmd, args: args})
}

// script is what a command is to run.
func (s *session) script(c *call) (*lua.Script, error) {
	if strings.HasPrefix(c.cmd.name, "EVALSHA") {
		code := s.server.findScript(c.args[1])
		if code == nil {
			return nil, errNoScript
		}
		return code, nil
	}
	return s.server.scripts.compile(c.args[1], false, "")
}

func replyScriptLoad(s *session, c *call) error {
	loader := ""
	if !s.user.Owns(nil) {
		loader = s.user.Name
	}
	code, err := s.server.scripts.compile(c.args[2], true, loader)
	if err == nil {
		s.out.Text(code.SHA)
	}
	return err
}

func replyScriptExists(s *session, c *call) error {
	s.out.Array(len(c.args) - 2)
	for _, name := range c.args[2:] {
		known := int64(0)
		if s.server.findScript(name) != nil {
			known = 1
		}
		s.out.Int(known)
	}
	return nil
}

func replyScriptFlush(s *session, c *call) error {
	if args := c.args[2:]; len(args) > 1 || len(args) == 1 && !resp.Is(args[0], "SYNC") && !resp.Is(args[0], "ASYNC") {
		return replyError("ERR SCRIPT FLUSH only support SYNC|ASYNC option")
	}
	s.server.scripts.flush()
	s.server.askForScripts(nil)
	return replyOK(s, c)
}

func replyScriptKill(*session, *call) error {
	return replyError("NOTBUSY No scripts in execution right now.")
}
