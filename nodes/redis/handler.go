package redis

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"dht/events"
	"dht/nodes/access"
	"dht/nodes/redis/command"
	"dht/nodes/tcp/resp"
)

// handler is an entry of the command table. It stands either for a command of this package, or for a data command such
// as GET, which package command implements. It runs in up to two phases, begin and reply; see pipeline.go.
type handler struct {
	data *command.Command // nil unless it is a data command

	name  string // for a subcommand, of the form CLIENT|LIST
	arity int    // argument count including the name; -n means at least n
	// barrier makes the command run after all earlier commands of a pipeline, and before all later ones.
	barrier bool
	begin   func(*session, *call) error // submits requests; may be nil
	reply   func(*session, *call) error // writes the reply, or returns an error
	// run executes a command without a connection. If reply is nil, run is used in its place.
	run func(*executor, *call) error

	quiet       bool // MONITOR does not show it verbatim
	keyspace    bool // it reads or writes keys, and so is refused after MONITOR
	neverQueued bool // executed immediately, even inside MULTI
	preAuth     bool // allowed before authentication

	script    bool // it runs a Lua script
	publishes bool // it sends a message to the channel in its first argument
	portable  bool // it has no keys, and the same effect in a transaction on any node
	queueable bool // it is allowed in MULTI, although it uses neither keys nor the transaction

	role access.Role // required role, if access to the keys is not enough

	subs map[string]*handler // subcommands by name
	help string              // argument syntax, a newline, and a description

	counts *counts
	atomic *handler // see [handler.atomicVariant]; nil for most commands

	write bool // it may change keys, or publish
	keys  command.KeySpec
	group string // Redis command group: string, generic, connection …
	since string // the Redis version that introduced it
}

// commands returns the command table, keyed by name.
func commands() map[string]*handler {
	table := map[string]*handler{}
	// keyspace is set for the groups whose commands read or write keys.
	add := func(group string, keyspace bool, lists ...[]handler) {
		for _, c := range slices.Concat(lists...) {
			c.group = group
			c.keyspace = keyspace
			c.counts = &counts{}
			if c.reply == nil && c.run != nil {
				c.reply = func(s *session, call *call) error { return c.run(&s.executor, call) }
			}
			for _, sub := range c.subs {
				sub.group = group
				sub.keyspace = keyspace
				sub.counts = &counts{}
			}
			if c.needsTransaction() {
				c.atomic = c.atomicVariant()
			}
			table[c.name] = &c
		}
	}

	add("connection", false, connectionCommands(), clientCommands())
	add("pubsub", false, pubSubCommands())
	add("transactions", false, multiCommands())
	add("server", false, serverCommands(), introspectionCommands())
	add("server", true, databaseCommands(), nodeCommands())
	add("string", true, dataHandlers(command.Strings()))
	add("bitmap", true, dataHandlers(command.Bitmaps()))
	add("hash", true, dataHandlers(command.Hashes()))
	add("set", true, dataHandlers(command.Sets()))
	add("sorted-set", true, dataHandlers(command.SortedSets()))
	add("generic", true, dataHandlers(command.Generic(), command.Expiry()), listingCommands(), []handler{
		container("OBJECT", "2.2.3", dataHandlers(command.Object())...),
		container("MEMORY", "4.0.0", dataHandlers(command.Memory())...),
	})
	add("scripting", true, scriptCommands())
	add("scripting", false, scriptContainer())
	return table
}

// admit looks up a command and checks that the session may run it now. It also updates the command's statistics.
func (s *session) admit(args [][]byte) (call, error) {
	cmd, err := s.server.lookup(args)
	c := newCall(cmd, args, nil)
	if err == nil {
		c = resolveCall(cmd, args, s.nextDatabase())
	}
	// A client that has not logged in gets NOAUTH even for an unknown command.
	if err == nil || !s.authenticated.Load() {
		err = s.authorize(cmd, c.Args, c.db)
	}

	switch {
	case s.in.Oversize() > 0:
		err = oversizeError(s.in.Oversize())
	case err == nil && s.inSubscribeMode() && !allowedInSubscribeMode(cmd.name):
		err = subscribeModeError(cmd.name)
	case err == nil && s.monitor != nil && cmd.keyspace:
		err = errMonitors
	}

	// As in Redis, a command that cannot be queued makes the EXEC fail.
	if err != nil && s.block != nil && (cmd == nil || !cmd.neverQueued) {
		s.block.aborted = true
	}

	switch {
	case cmd == nil:
	case err != nil:
		cmd.counts.rejected.Add(1)
	default:
		cmd.counts.calls.Add(1)
	}
	return c, err
}

// oversizeError returns the error for an argument of size bytes that the reader has skipped. Either the argument itself
// was too long, or it made the whole command too long.
func oversizeError(size int) error {
	if size > maxBulk {
		return fmt.Errorf("%w: a value is at most %d bytes long, this one %d",
			events.ErrTooLarge, events.MaxValue, size)
	}
	return fmt.Errorf("%w: a command is at most %d bytes long: send fewer keys at a time",
		events.ErrTooLarge, maxCommand)
}

// lookup finds a command and checks its arity.
func (s *Server) lookup(args [][]byte) (*handler, error) {
	var buf [32]byte
	c := s.commands[string(upper(buf[:0], args[0]))]
	if c != nil && c.subs != nil && len(args) > 1 {
		sub := c.subs[string(upper(buf[:0], args[1]))]
		if sub == nil {
			return nil, command.Error(fmt.Sprintf("ERR unknown subcommand '%.128s'. Try %s HELP.", args[1], c.name))
		}
		c = sub
	}

	switch {
	case c == nil:
		return nil, unknownCommand(args)
	// A positive arity is the exact number of arguments, and a negative one is the minimum.
	case c.arity > 0 && len(args) != c.arity, len(args) < -c.arity:
		return c, command.WrongArity(c.name)
	}
	return c, nil
}

// isHTTP reports whether word starts a line of a browser's HTTP request. A web page could smuggle commands in such a
// request. Redis has the same check.
func isHTTP(word []byte) bool { return resp.Is(word, "POST") || resp.Is(word, "HOST:") }

// upper appends word to dst in upper case, truncated to cap(dst), which exceeds every command name.
func upper(dst, word []byte) []byte {
	for _, c := range word[:min(len(word), cap(dst))] {
		if 'a' <= c && c <= 'z' {
			c -= 'a' - 'A'
		}
		dst = append(dst, c)
	}
	return dst
}

func unknownCommand(args [][]byte) error {
	text := fmt.Sprintf("ERR unknown command '%.128s', with args beginning with: ", args[0])
	for _, arg := range args[1:] {
		if len(text) > 256 {
			break
		}
		text += fmt.Sprintf("'%.128s' ", arg)
	}
	return command.Error(text)
}

// container returns a command that consists of subcommands, and adds a HELP subcommand.
func container(name, since string, subs ...handler) handler {
	c := handler{name: name, arity: -2, since: since, help: "\nA container for subcommands: see " + name + " HELP.",
		subs: map[string]*handler{}}
	subs = append(subs, handler{name: "HELP", arity: 2, reply: replyHelp, since: "5.0.0", help: "\nPrint this help."})
	for _, sub := range subs {
		word := sub.name
		sub.name = name + "|" + word
		sub.barrier = true
		c.subs[word] = &sub
	}
	return c
}

// queueableContainer is like container for commands that do not change the connection's mode, and so may be in MULTI.
func queueableContainer(name, since string, subs ...handler) handler {
	c := container(name, since, subs...)
	c.queueable = true
	for _, sub := range c.subs {
		sub.queueable = true
	}
	return c
}

func replyHelp(s *session, c *call) error {
	name, _, _ := strings.Cut(c.cmd.name, "|")
	lines := []string{name + " <subcommand> [<arg> [value] [opt] ...]. Subcommands are:"}
	subs := s.server.commands[name].subs
	words := slices.DeleteFunc(slices.Sorted(maps.Keys(subs)), func(word string) bool { return word == "HELP" })
	for _, word := range append(words, "HELP") {
		args, what, _ := strings.Cut(subs[word].help, "\n")
		lines = append(lines, strings.TrimSpace(word+" "+args))
		lines = append(lines, strings.Split("    "+strings.ReplaceAll(what, "\n", "\n    "), "\n")...)
	}
	s.out.Array(len(lines))
	for _, line := range lines {
		s.out.Simple(line)
	}
	return nil
}

// counts holds the statistics of one command for INFO. It is safe for concurrent use.
type counts struct {
	calls    atomic.Int64
	rejected atomic.Int64 // refused before execution
	failed   atomic.Int64
	timed    atomic.Int64 // number of calls sampled in nanos
	nanos    atomic.Int64
}

func (c *counts) reset() {
	for _, n := range []*atomic.Int64{&c.calls, &c.rejected, &c.failed, &c.timed, &c.nanos} {
		n.Store(0)
	}
}

// micros estimates the total duration of all calls from the sampled ones.
func (c *counts) micros() float64 {
	return float64(c.nanos.Load()) / 1000 * float64(c.calls.Load()) / float64(max(c.timed.Load(), 1))
}

// timingInterval is how many batches of commands a session runs for each one that it times. Only a sample is timed,
// because reading the clock twice costs 1% of a GET.
const timingInterval = 16

// startTiming returns the current time if this batch is sampled, and the zero time otherwise.
func (s *session) startTiming() (begun time.Time) {
	if s.batches%timingInterval == 0 {
		begun = time.Now()
	}
	s.batches++
	return begun
}

// recordTiming divides the duration of a sampled batch among its commands.
func recordTiming(begun time.Time, calls []call) {
	if begun.IsZero() {
		return
	}
	each := time.Since(begun).Nanoseconds() / int64(len(calls))
	for i := range calls {
		if cmd := calls[i].cmd; cmd != nil {
			cmd.counts.timed.Add(1)
			cmd.counts.nanos.Add(each)
		}
	}
}

func connectionCommands() []handler {
	return []handler{
		{name: "AUTH", arity: -2, barrier: true, reply: replyAuth, preAuth: true, since: "1.0.0",
			help: "[username] password\nLog in."},
		{name: "ECHO", arity: 2, run: replyEcho, portable: true, since: "1.0.0",
			help: "message\nReturn the message."},
		{name: "HELLO", arity: -1, barrier: true, reply: replyHello, preAuth: true, since: "6.0.0",
			help: "[protover [AUTH username password] [SETNAME clientname]]\nChoose RESP2 or RESP3, and log in."},
		{name: "PING", arity: -1, reply: replyPing, run: replyPong, portable: true, since: "1.0.0",
			help: "[message]\nAnswer PONG, or the message."},
		{name: "QUIT", arity: -1, barrier: true, quiet: true, reply: replyQuit, neverQueued: true, preAuth: true,
			since: "1.0.0", help: "\nClose the connection."},
		{name: "READONLY", arity: 1, reply: replyOK, queueable: true, since: "3.0.0",
			help: "\nDo nothing, since every node serves reads."},
		{name: "READWRITE", arity: 1, reply: replyOK, queueable: true, since: "3.0.0",
			help: "\nDo nothing, since every node serves writes."},
		{name: "RESET", arity: 1, barrier: true, begin: beginReset, reply: replyReset, neverQueued: true, preAuth: true,
			since: "6.2.0",
			help:  "\nReset the connection."},
		{name: "SELECT", arity: 2, begin: beginSelect, reply: replyOK, portable: true, since: "1.0.0",
			help: "index\nSelect a database: 0 has all keys, and 1 to 15 those with the prefix redis-dbN/."},
	}
}

func multiCommands() []handler {
	return []handler{
		{name: "DISCARD", arity: 1, barrier: true, reply: replyDiscard, neverQueued: true, since: "2.0.0",
			help: "\nDiscard the commands queued since MULTI."},
		{name: "EXEC", arity: -1, barrier: true, reply: replyExec, neverQueued: true, since: "1.2.0",
			help: "\nExecute the commands since MULTI as one transaction."},
		{name: "MULTI", arity: 1, barrier: true, reply: replyMulti, neverQueued: true, since: "1.2.0",
			help: "\nStart a transaction: queue commands until EXEC."},
		{name: "UNWATCH", arity: 1, barrier: true, reply: replyUnwatch, queueable: true, since: "2.2.0",
			help: "\nStop watching all keys."},
		{name: "WATCH", arity: -2, barrier: true, reply: replyWatch, neverQueued: true, keys: command.AllKeys,
			since: "2.2.0", help: "key [key ...]\nAbort the next EXEC if any of the keys changes."},
	}
}

func serverCommands() []handler {
	return []handler{
		{name: "INFO", arity: -1, barrier: true, reply: replyInfo, queueable: true, since: "1.0.0",
			help: "[section ...]\nReturn information and statistics about the node."},
		{name: "MONITOR", arity: 1, barrier: true, quiet: true, reply: replyMonitor, role: access.Admin, since: "1.0.0",
			help: "\nShow every command that the node receives."},
		{name: "TIME", arity: 1, run: replyTime, portable: true, since: "2.6.0",
			help: "\nReturn the node's time in seconds and microseconds."},
	}
}

func databaseCommands() []handler {
	return []handler{
		{name: "DBSIZE", arity: 1, barrier: true, reply: replySize, since: "1.0.0",
			help: "\nCount the keys."},
		{name: "FLUSHALL", arity: -1, barrier: true, reply: replyFlush, write: true, role: access.Admin, since: "1.0.0",
			help: "[ASYNC|SYNC]\nDelete all keys, if the node runs with --allow-flush."},
		{name: "FLUSHDB", arity: -1, barrier: true, reply: replyFlush, write: true, role: access.Admin, since: "1.0.0",
			help: "[ASYNC|SYNC]\nDelete the keys of the database. In database 0, the node must run with --allow-flush."},
	}
}

func listingCommands() []handler {
	return []handler{
		{name: "KEYS", arity: 2, barrier: true, reply: replyKeys, since: "1.0.0",
			help: "pattern\nReturn all keys that match a pattern."},
		{name: "RANDOMKEY", arity: 1, barrier: true, reply: replyRandomKey, since: "1.0.0",
			help: "\nReturn a random key."},
		{name: "SCAN", arity: -2, barrier: true, reply: replyScan, since: "2.8.0",
			help: "cursor [MATCH pattern] [COUNT count] [TYPE type]\nReturn keys page by page."},
	}
}

// dataHandlers adapts data commands to the command table.
func dataHandlers(lists ...[]command.Command) (handlers []handler) {
	for _, c := range slices.Concat(lists...) {
		handlers = append(handlers, dataHandler(&c))
	}
	return handlers
}

func dataHandler(data *command.Command) handler {
	adapt := func(phase func(*command.Env, *command.Call) error) func(*session, *call) error {
		if phase == nil {
			return nil
		}
		return func(s *session, c *call) error {
			c.Command = data
			return phase(&s.env, &c.Call)
		}
	}
	return handler{data: data, name: data.Name, arity: data.Arity, keys: data.Keys, write: data.Write,
		barrier: data.Barrier, begin: adapt(data.Begin), reply: adapt(data.Reply), help: data.Help, since: data.Since}
}

// sliced returns the handler for a call with more than [command.MaxArgs] arguments. That handler processes MaxArgs
// arguments at a time. If the command has no such variant, sliced returns c.
func (c *handler) sliced() *handler {
	if c.data == nil {
		return c
	}
	data := c.data.Sliced()
	if data == c.data {
		return c
	}
	h := dataHandler(data)
	h.counts = c.counts
	return &h
}
