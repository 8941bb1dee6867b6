package lua

import (
	"slices"

	glua "github.com/yuin/gopher-lua"

	"dht/nodes/tcp/resp"
)

// The Redis version that scripts see.
const (
	redisVersion    = "7.0.15"
	redisVersionNum = 7<<16 | 15
)

func (m *machine) openRedis() (string, map[string]glua.LValue) {
	all := m.library(map[string]glua.LGFunction{
		"call": m.redisCall, "pcall": m.redisPCall, "sha1hex": m.sha1Hex, "error_reply": m.errorReply,
		"status_reply": m.statusReply, "log": m.log, "setresp": m.setProto,
		// There is no replication of scripts, and no debugger.
		"replicate_commands": returning(glua.LTrue), "set_repl": returning(),
		"breakpoint": returning(glua.LFalse), "debug": returning(),
	})
	for i, name := range []string{"LOG_DEBUG", "LOG_VERBOSE", "LOG_NOTICE", "LOG_WARNING"} {
		all[name] = glua.LNumber(i)
	}
	for name, n := range map[string]glua.LNumber{"REPL_NONE": 0, "REPL_AOF": 1, "REPL_SLAVE": 2, "REPL_REPLICA": 2,
		"REPL_ALL": 3, "REDIS_VERSION_NUM": redisVersionNum} {
		all[name] = n
	}
	all["REDIS_VERSION"] = glua.LString(redisVersion)
	return "redis", all
}

// log implements redis.log. It checks its arguments, and logs nothing.
func (m *machine) log(l *glua.LState) int {
	if l.GetTop() < 2 {
		m.raise(l, "ERR redis.log() requires two arguments or more.")
	}
	return 0
}

// setProto implements redis.setresp, which selects the protocol of the replies that the script's commands get.
func (m *machine) setProto(l *glua.LState) int {
	if l.GetTop() != 1 {
		m.raise(l, "ERR redis.setresp() requires one argument.")
	}
	proto := optInt(l, 1, 0)
	if proto != 2 && proto != 3 {
		m.raise(l, "ERR RESP version must be 2 or 3.")
	}
	m.proto = proto
	return 0
}

func (m *machine) sha1Hex(l *glua.LState) int {
	if l.GetTop() != 1 {
		m.raise(l, "ERR wrong number of arguments")
	}
	s := checkString(l, 1)
	// Hashing 16 bytes counts as one step.
	m.budget.chargeSteps(l, len(s)/16)
	l.Push(glua.LString(Name([]byte(s))))
	return 1
}

func (m *machine) statusReply(l *glua.LState) int {
	return m.replyTable(l, "ok", func(s string) string { return s })
}

// errorReply implements redis.error_reply. A Redis error begins with a code, so a single word gets the code ERR. Text
// that begins with "-" is taken to have its code, and only loses the "-".
func (m *machine) errorReply(l *glua.LState) int {
	return m.replyTable(l, "err", func(s string) string {
		if len(s) > 0 && s[0] == '-' {
			s = s[1:]
		} else if !slices.Contains([]byte(s), ' ') {
			s = "ERR " + s
		}
		return s
	})
}

// replyTable returns a table whose only field holds the single string argument, transformed by change.
func (m *machine) replyTable(l *glua.LState, field string, change func(string) string) int {
	s, ok := l.Get(1).(glua.LString)
	if l.GetTop() != 1 || !ok {
		l.Push(m.commandError(l, "ERR wrong number or type of arguments"))
		return 1
	}
	t := l.CreateTable(0, 1)
	m.budget.chargeTable(l, t, tableCost+len(s))
	t.RawSetString(field, glua.LString(change(string(s))))
	l.Push(t)
	return 1
}

// redisCall implements redis.call, which executes a command and raises its error.
func (m *machine) redisCall(l *glua.LState) int {
	value := m.command(l)
	if t, ok := value.(*glua.LTable); ok && t.RawGetString("err") != glua.LNil {
		l.Error(t, 0)
	}
	l.Push(value)
	return 1
}

// redisPCall implements redis.pcall, which executes a command and returns its error as a value.
func (m *machine) redisPCall(l *glua.LState) int {
	l.Push(m.command(l))
	return 1
}

// command executes the command whose name and arguments are on the stack. It returns the reply as a Lua value, in which
// an error is a table with the field err. It charges the run's [budget] for the arguments and the reply.
func (m *machine) command(l *glua.LState) glua.LValue {
	n := l.GetTop()
	if n == 0 {
		return m.commandError(l, "ERR Please specify at least one argument for this redis lib call")
	}

	args := make([][]byte, n)
	for i := range args {
		switch v := l.Get(i + 1).(type) {
		case glua.LString:
			m.budget.chargeBytes(l, len(v)) // before the copy: all arguments may be the same long string
			args[i] = []byte(v)
		case glua.LNumber:
			// 17 digits preserve every float64, unlike the 14 of tostring.
			args[i] = appendNumber(nil, float64(v), 17)
			m.budget.chargeBytes(l, len(args[i]))
		default:
			return m.commandError(l, "ERR Lua redis lib command arguments must be strings or integers")
		}
	}

	// Every command counts as 100 steps, and Call reports what it has cost beyond that.
	m.budget.chargeSteps(l, 100)
	out := resp.Writer{Buf: m.replyBuf[:0], Proto: m.proto}
	steps := m.run.Call(&out, args, m.run.ReadOnly)
	m.budget.chargeSteps(l, steps)
	m.budget.chargeBytes(l, len(out.Buf))

	// Reuse the buffer, unless a large reply has grown it.
	m.replyBuf = out.Buf
	if cap(m.replyBuf) > 1<<16 {
		m.replyBuf = nil
	}

	value, _ := m.parseReply(out.Buf)
	switch v := value.(type) {
	case glua.LString:
		m.budget.trackString(string(v))
	case *glua.LTable:
		m.budget.chargeTable(l, v, tableCost+v.Len()*itemCost)
	}
	return value
}
