package redis

import (
	"bytes"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"dht/nodes/access"
	"dht/nodes/redis/command"
	"dht/nodes/redis/glob"
	"dht/nodes/redis/pubsub"
	"dht/nodes/tcp/resp"
)

// introspectionCommands returns COMMAND and CONFIG.
func introspectionCommands() []handler {
	list := queueableContainer("COMMAND", "2.8.13",
		handler{name: "COUNT", arity: 2, reply: replyCommandCount, since: "2.8.13",
			help: "\nReturn the total number of commands in this server."},
		handler{name: "DOCS", arity: -2, reply: replyCommandDocs, since: "7.0.0",
			help: "[<command-name> ...]\nReturn documentation of commands, of all when none is named."},
		handler{name: "GETKEYS", arity: -3, reply: replyCommandKeys, since: "2.8.13",
			help: "<full-command>\nReturn the keys of a command."},
		handler{name: "INFO", arity: -2, reply: replyCommandInfo, since: "2.8.13",
			help: "[<command-name> ...]\nReturn details about commands, about all when none is named."},
		handler{name: "LIST", arity: -2, reply: replyCommandList, since: "7.0.0",
			help: "[FILTERBY PATTERN <pattern>]\nReturn the names of all commands."},
	)

	// A container is a command with subcommands. Unlike the others, COMMAND can also be sent without a subcommand.
	list.reply = replyCommands
	list.arity = -1

	return []handler{list, queueableContainer("CONFIG", "2.0.0",
		handler{name: "GET", arity: -3, quiet: true, reply: replyConfigGet, since: "2.0.0",
			help: "<pattern>\nReturn parameters matching the glob-like <pattern> and their values."},
		handler{name: "RESETSTAT", arity: 2, quiet: true, reply: replyResetStat, role: access.Admin, since: "2.0.0",
			help: "\nReset statistics reported by the INFO command."},
		handler{name: "REWRITE", arity: 2, quiet: true, reply: replyNoConfig, since: "2.8.0",
			help: "\nNot supported: settings are in the cluster file."},
		handler{name: "SET", arity: -4, quiet: true, reply: replyConfigSet, role: access.Writer, since: "2.0.0",
			help: "<directive> <value>\n" +
				"Accept notify-keyspace-events, which are always on. Other settings are in the cluster file."},
	)}
}

func replyCommands(s *session, _ *call) error {
	writeCommands(&s.out, s.server.commands)
	return nil
}

func writeCommands(out *resp.Writer, table map[string]*handler) {
	out.Array(len(table))
	for _, name := range slices.Sorted(maps.Keys(table)) {
		writeCommandInfo(out, table[name])
	}
}

func replyCommandCount(s *session, _ *call) error {
	s.out.Int(int64(len(s.server.commands)))
	return nil
}

func replyCommandInfo(s *session, c *call) error {
	if len(c.Args) == 2 {
		return replyCommands(s, c)
	}
	s.out.Array(len(c.Args) - 2)
	for _, name := range c.Args[2:] {
		writeCommandInfo(&s.out, s.server.handlerByName(string(name)))
	}
	return nil
}

// handlerByName returns the command with the given name, such as CLIENT|LIST, or nil.
func (s *Server) handlerByName(name string) *handler {
	name, sub, ok := strings.Cut(strings.ToUpper(name), "|")
	c := s.commands[name]
	if ok && c != nil {
		c = c.subs[sub]
	}
	return c
}

// replyCommandKeys answers COMMAND GETKEYS with the keys of the command that follows.
func replyCommandKeys(s *session, c *call) error {
	cmd, err := s.server.lookup(c.Args[2:])
	switch {
	case cmd == nil:
		return command.Error("ERR Invalid command specified")
	case cmd.keys == command.NoKeys:
		return command.Error("ERR The command has no key arguments")
	case err != nil:
		return command.Error("ERR Invalid number of arguments specified for command")
	}
	s.out.Bulks(cmd.keys.List(c.Args[2:]))
	return nil
}

func replyCommandList(s *session, c *call) error {
	pattern := "*"
	switch args := c.Args[2:]; {
	case len(args) == 0:
	case len(args) == 3 && resp.Is(args[0], "FILTERBY") && resp.Is(args[1], "PATTERN"):
		pattern = strings.ToLower(string(args[2]))
	default:
		return command.ErrSyntax
	}

	names := slices.DeleteFunc(slices.Sorted(maps.Keys(s.server.commands)), func(name string) bool {
		return !glob.Match([]byte(pattern), []byte(strings.ToLower(name)))
	})

	s.out.Array(len(names))
	for _, name := range names {
		s.out.Text(strings.ToLower(name))
	}
	return nil
}

// writeCommandInfo writes the name, arity, flags, key positions, group, empty tips and key specs, and subcommands.
func writeCommandInfo(out *resp.Writer, c *handler) {
	if c == nil {
		out.Null()
		return
	}
	first, last, step := c.keys.Span()

	out.Array(10)
	out.Text(strings.ToLower(c.name))
	out.Int(int64(c.arity))
	out.Set(1)
	if c.write {
		out.Simple("write")
	} else {
		out.Simple("readonly")
	}
	out.Int(int64(first))
	out.Int(int64(last))
	out.Int(int64(step))
	out.Set(1)
	out.Simple("@" + strings.ReplaceAll(c.group, "-", ""))
	out.Array(0)
	out.Array(0)
	writeCommands(out, c.subs)
}

func replyResetStat(s *session, c *call) error {
	s.server.accepted.Store(0)
	for _, cmd := range s.server.allHandlers() {
		cmd.counts.reset()
	}
	return replyOK(s, c)
}

// replyConfigSet implements CONFIG SET, which supports only notify-keyspace-events.
func replyConfigSet(s *session, c *call) error {
	if len(c.Args) != 4 || !strings.EqualFold(string(c.Args[2]), pubsub.NotifySetting) {
		return replyNoConfig(s, c)
	}
	if err := s.server.registry.SetNotifyFlags(s.space, string(c.Args[3])); err != nil {
		return err
	}
	return replyOK(s, c)
}

func replyNoConfig(_ *session, c *call) error {
	return command.Error(fmt.Sprintf("ERR CONFIG %s is not supported: settings are in the cluster file",
		strings.ToUpper(string(c.Args[1]))))
}

// replyConfigGet implements CONFIG GET for the settings that clients commonly read.
func replyConfigGet(s *session, c *call) error {
	patterns := c.Args[2:]
	settings := map[string]string{
		"save": "", "appendonly": "yes", "appendfsync": "always", "databases": "16",
		"maxmemory": "0", "maxclients": strconv.Itoa(s.server.MaxConns), "timeout": "0",
		pubsub.NotifySetting: s.server.registry.NotifyFlags(s.space),
		"port":               port(s.server.Addr().String()),
	}

	var names []string
	for name := range settings {
		wanted := func(pattern []byte) bool { return glob.Match(bytes.ToLower(pattern), []byte(name)) }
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

// replyCommandDocs implements COMMAND DOCS [name …], which redis-cli uses for hints.
func replyCommandDocs(s *session, c *call) error {
	var named []*handler
	for _, name := range c.Args[2:] {
		if cmd := s.server.handlerByName(string(name)); cmd != nil {
			named = append(named, cmd)
		}
	}

	if len(c.Args) == 2 {
		named = sortedHandlers(s.server.commands)
	}
	writeDocs(&s.out, named)
	return nil
}

func sortedHandlers(table map[string]*handler) []*handler {
	list := make([]*handler, 0, len(table))
	for _, name := range slices.Sorted(maps.Keys(table)) {
		list = append(list, table[name])
	}
	return list
}

// writeDocs writes the reply to COMMAND DOCS, which is derived from each command's help text.
func writeDocs(out *resp.Writer, commands []*handler) {
	out.Map(len(commands))
	for _, c := range commands {
		text, what, _ := strings.Cut(c.help, "\n")
		args := command.ParseArguments(text)
		out.Text(strings.ToLower(c.name))

		// A map begins with its length. Summary, since and group are always present.
		fields := 3
		if len(args) > 0 {
			fields++
		}
		if len(c.subs) > 0 {
			fields++
		}

		out.Map(fields)
		command.WriteTexts(out, "summary", strings.ReplaceAll(what, "\n", " "), "since", c.since, "group", c.group)
		if len(args) > 0 {
			out.Text("arguments")
			command.WriteArguments(out, args)
		}
		if len(c.subs) > 0 {
			out.Text("subcommands")
			writeDocs(out, sortedHandlers(c.subs))
		}
	}
}
