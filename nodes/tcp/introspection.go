package tcp

import (
	"bytes"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"dht/nodes/access"
	"dht/nodes/tcp/resp"
)

// introspectionCommands say to clients what they may send and how the node is set up.
func introspectionCommands() []command {
	list := container("COMMAND", "2.8.13",
		command{name: "COUNT", arity: 2, reply: replyCommandCount, since: "2.8.13",
			help: "\nReturn the total number of commands in this server."},
		command{name: "DOCS", arity: -2, reply: replyCommandDocs, since: "7.0.0",
			help: "[<command-name> ...]\nReturn documentation of commands, of all when none is named."},
		command{name: "GETKEYS", arity: -3, reply: replyCommandKeys, since: "2.8.13",
			help: "<full-command>\nReturn the keys of a command."},
		command{name: "INFO", arity: -2, reply: replyCommandInfo, since: "2.8.13",
			help: "[<command-name> ...]\nReturn details about commands, about all when none is named."},
		command{name: "LIST", arity: -2, reply: replyCommandList, since: "7.0.0",
			help: "[FILTERBY PATTERN <pattern>]\nReturn the names of all commands."},
	)
	list.reply, list.arity = replyCommands, -1
	return []command{list, container("CONFIG", "2.0.0",
		command{name: "GET", arity: -3, quiet: true, reply: replyConfigGet, since: "2.0.0",
			help: "<pattern>\nReturn parameters matching the glob-like <pattern> and their values."},
		command{name: "RESETSTAT", arity: 2, quiet: true, reply: replyResetStat, role: access.Admin, since: "2.0.0",
			help: "\nReset statistics reported by the INFO command."},
		command{name: "REWRITE", arity: 2, quiet: true, reply: replyNoConfig, since: "2.8.0",
			help: "\nRefused: the cluster file says how a node runs."},
		command{name: "SET", arity: -4, quiet: true, reply: replyConfigSet, role: access.Writer, since: "2.0.0",
			help: "<directive> <value>\nTake notify-keyspace-events, which are always on; else refused: " +
				"the cluster file says how a node runs."},
	)}
}

func replyCommands(s *session, _ *call) error {
	s.allCommands(s.server.commands)
	return nil
}

func (s *session) allCommands(table map[string]*command) {
	s.out.Array(len(table))
	for _, name := range slices.Sorted(maps.Keys(table)) {
		s.commandInfo(table[name])
	}
}

func replyCommandCount(s *session, _ *call) error {
	s.out.Int(int64(len(s.server.commands)))
	return nil
}

func replyCommandInfo(s *session, c *call) error {
	if len(c.args) == 2 {
		return replyCommands(s, c)
	}
	s.out.Array(len(c.args) - 2)
	for _, name := range c.args[2:] {
		s.commandInfo(s.server.named(string(name)))
	}
	return nil
}

// named is the command called name, CLIENT|LIST for one, or nil.
func (s *Server) named(name string) *command {
	name, sub, ok := strings.Cut(strings.ToUpper(name), "|")
	c := s.commands[name]
	if ok && c != nil {
		c = c.subs[sub]
	}
	return c
}

// replyCommandKeys answers COMMAND GETKEYS with the keys of the command that follows.
func replyCommandKeys(s *session, c *call) error {
	cmd, err := s.server.lookup(c.args[2:])
	switch {
	case cmd == nil:
		return replyError("ERR Invalid command specified")
	case cmd.keys == noKeys:
		return replyError("ERR The command has no key arguments")
	case err != nil:
		return replyError("ERR Invalid number of arguments specified for command")
	}
	var found [][]byte
	_ = cmd.keys.each(c.args[2:], func(key []byte) error {
		found = append(found, key)
		return nil
	})
	s.keys(found)
	return nil
}

func replyCommandList(s *session, c *call) error {
	pattern := "*"
	switch args := c.args[2:]; {
	case len(args) == 0:
	case len(args) == 3 && resp.Is(args[0], "FILTERBY") && resp.Is(args[1], "PATTERN"):
		pattern = strings.ToLower(string(args[2]))
	default:
		return errSyntax
	}
	names := slices.DeleteFunc(slices.Sorted(maps.Keys(s.server.commands)), func(name string) bool {
		return !matches([]byte(pattern), []byte(strings.ToLower(name)))
	})
	s.out.Array(len(names))
	for _, name := range names {
		s.out.Text(strings.ToLower(name))
	}
	return nil
}

// commandInfo is name, arity, flags, how the keys stand, and the group; then no tips and key specifications; then
// the subcommands.
func (s *session) commandInfo(c *command) {
	if c == nil {
		s.out.Null()
		return
	}
	first, last, step := c.keys.span()
	s.out.Array(10)
	s.out.Text(strings.ToLower(c.name))
	s.out.Int(int64(c.arity))
	s.out.Set(1)
	if c.write {
		s.out.Simple("write")
	} else {
		s.out.Simple("readonly")
	}
	s.out.Int(int64(first))
	s.out.Int(int64(last))
	s.out.Int(int64(step))
	s.out.Set(1)
	s.out.Simple("@" + c.group)
	s.out.Array(0)
	s.out.Array(0)
	s.allCommands(c.subs)
}

func replyResetStat(s *session, c *call) error {
	s.server.stats.accepted.Store(0)
	for _, cmd := range s.server.everyCommand() {
		cmd.counts.reset()
	}
	return replyOK(s, c)
}

// replyConfigSet takes which notifications clients want.
func replyConfigSet(s *session, c *call) error {
	if len(c.args) != 4 || !strings.EqualFold(string(c.args[2]), notification) {
		return replyNoConfig(s, c)
	}
	flags, err := flagsOf(string(c.args[3]))
	if err != nil {
		return err
	}
	s.server.subscriptions.noticed.Store(&flags)
	return replyOK(s, c)
}

func replyNoConfig(_ *session, c *call) error {
	return replyError(fmt.Sprintf("ERR CONFIG %s is not supported: the cluster file says how a node runs",
		strings.ToUpper(string(c.args[1]))))
}

// replyConfigGet gives settings that clients ask for.
func replyConfigGet(s *session, c *call) error {
	patterns, noticed := c.args[2:], "AKE"
	if flags := s.server.subscriptions.noticed.Load(); flags != nil {
		noticed = flagsText(*flags)
	}
	settings := map[string]string{
		"save": "", "appendonly": "yes", "appendfsync": "always", "databases": "1",
		"maxmemory": "0", "maxclients": strconv.Itoa(s.server.MaxConns), "timeout": "0",
		notification: noticed,
		"port":       port(s.server.Addr().String()),
	}
	var names []string
	for name := range settings {
		wanted := func(pattern []byte) bool { return matches(bytes.ToLower(pattern), []byte(name)) }
		if slices.ContainsFunc(patterns, wanted) {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	s.out.Map(len(names))
	for _, name := range names {
		s.out.Text(name)
		s.out.Text(settings[name])
	}
	return nil
}
