package tcp

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"dht/events"
	"dht/nodes/access"
	"dht/nodes/tcp/resp"
)

// command is one of the commands that a server knows.
type command struct {
	name  string // of a subcommand: CLIENT|LIST
	arity int    // with the name itself; negative: at least so many
	// barrier makes all earlier commands of a pipeline be answered first, and later
	// ones begin only afterwards.
	barrier bool
	begin   func(*session, *call) error // asks nodes; may be nil
	reply   func(*session, *call) error // writes the reply, or returns an error

	quiet    bool // MONITOR does not show it as it came
	keyspace bool // refused to a client that monitors
	inMulti  bool // carried out at once, also in a transaction
	preAuth  bool // carried out without authentication, too

	role access.Role // that a user needs for it, where it is about more than some keys

	subs map[string]*command // what the second word may be, where it is part of the name
	help string              // its arguments, and on a second line what it does

	counts *counts

	write bool
	keys  keys
	group string // as Redis names them: string, generic, connection …
	since string // the version of Redis that had it first
}

// keys says how a command's keys stand among its arguments.
type keys uint8

const (
	noKeys      keys = iota
	oneKey           // the first argument
	twoKeys          // the first two
	allKeys          // all arguments
	pairKeys         // every second one
	subKey           // that of a subcommand
	restKeys         // all arguments but the first one
	countedKeys      // as many as the second argument says, behind it
)

// span is where the first and the last key stand, the name at 0 and the last argument at -1, and how far from one to
// the next one.
func (k keys) span() (first, last, step int) {
	switch k {
	case oneKey:
		return 1, 1, 1
	case twoKeys:
		return 1, 2, 1
	case allKeys:
		return 1, -1, 1
	case pairKeys:
		return 1, -1, 2
	case subKey:
		return 2, 2, 1
	case restKeys:
		return 2, -1, 1
	}
	return 0, 0, 0
}

// each calls f with the keys among args, the name in front, until it returns an error.
func (k keys) each(args [][]byte, f func(key []byte) error) error {
	first, last, step := k.span()
	if k == countedKeys && len(args) > 2 {
		keys, _, _ := cutKeys(args[2:])
		first, last, step = 3, 2+len(keys), 1
	}
	if last < 0 {
		last += len(args)
	}
	for i := first; step > 0 && i <= min(last, len(args)-1); i += step {
		if err := f(args[i]); err != nil {
			return err
		}
	}
	return nil
}

// commands are all that a server knows, by name.
func commands() map[string]*command {
	table := map[string]*command{}
	add := func(group string, keyspace bool, lists ...[]command) {
		for _, c := range slices.Concat(lists...) {
			c.group, c.keyspace, c.counts = group, keyspace, &counts{}
			for _, sub := range c.subs {
				sub.group, sub.keyspace, sub.counts = group, keyspace, &counts{}
			}
			table[c.name] = &c
		}
	}
	add("connection", false, connectionCommands(), clientCommands())
	add("pubsub", false, pubSubCommands())
	add("transactions", false, multiCommands())
	add("server", false, serverCommands(), introspectionCommands())
	add("server", true, databaseCommands(), nodeCommands())
	add("string", true, stringCommands())
	add("bitmap", true, bitmapCommands())
	add("generic", true, keyCommands(), expiryCommands(), objectCommands())
	add("scripting", true, scriptCommands())
	add("scripting", false, scriptContainer())
	return table
}

// admit finds a command, or says why it is not carried out.
func (s *session) admit(args [][]byte) (*command, error) {
	cmd, err := s.server.lookup(args)
	if err == nil || !s.authenticated.Load() {
		err = s.authorize(cmd, args)
	}
	switch {
	case s.in.Oversize() > 0:
		err = oversize(s.in.Oversize())
	case err == nil && s.listensOnly() && !mayWhileListening(cmd.name):
		err = errListens(cmd.name)
	case err == nil && s.monitor != nil && cmd.keyspace:
		err = errMonitors
	case err == nil && s.database != 0 && cmd.keyspace:
		err = errElsewhere
	}
	if err != nil && s.transaction != nil && (cmd == nil || !cmd.inMulti) {
		s.transaction.wrong = true
	}
	switch {
	case cmd == nil:
	case err != nil:
		cmd.counts.rejected.Add(1)
	default:
		cmd.counts.calls.Add(1)
	}
	return cmd, err
}

// oversize says that an argument was not taken.
func oversize(size int) error {
	if size > maxBulk {
		return fmt.Errorf("%w: a value is at most %d bytes long, this one %d",
			events.ErrTooLarge, events.MaxValue, size)
	}
	return fmt.Errorf("%w: a command is at most %d bytes long: send fewer keys at a time",
		events.ErrTooLarge, maxCommand)
}

// lookup finds a command and checks how many arguments it has.
func (s *Server) lookup(args [][]byte) (*command, error) {
	var room [32]byte
	c := s.commands[string(upper(room[:0], args[0]))]
	if c != nil && c.subs != nil && len(args) > 1 {
		sub := c.subs[string(upper(room[:0], args[1]))]
		if sub == nil {
			return nil, replyError(fmt.Sprintf("ERR unknown subcommand '%.128s'. Try %s HELP.", args[1], c.name))
		}
		c = sub
	}
	switch {
	case c == nil:
		s.warnOfOtherType(string(upper(room[:0], args[0])))
		return nil, unknownCommand(args)
	case c.arity > 0 && len(args) != c.arity, len(args) < -c.arity:
		return c, wrongNumber(c.name)
	}
	return c, nil
}

// speaksHTTP reports whether a word that is no command begins a line of HTTP that
// a browser sends: a web page could have it send commands behind it. Redis does
// the same.
func speaksHTTP(word []byte) bool { return resp.Is(word, "POST") || resp.Is(word, "HOST:") }

// upper appends the upper-case word to dst, cut off where no command is as long.
func upper(dst, word []byte) []byte {
	for _, c := range word[:min(len(word), cap(dst))] {
		if 'a' <= c && c <= 'z' {
			c -= 'a' - 'A'
		}
		dst = append(dst, c)
	}
	return dst
}

// replyError is an error that clients see as it stands, its code in front.
type replyError string

func (e replyError) Error() string { return string(e) }

const (
	errSyntax     replyError = "ERR syntax error"
	errNotInteger replyError = "ERR value is not an integer or out of range"
)

func wrongNumber(name string) error {
	return replyError("ERR wrong number of arguments for '" + strings.ToLower(name) + "' command")
}

func unknownCommand(args [][]byte) error {
	text := fmt.Sprintf("ERR unknown command '%.128s', with args beginning with: ", args[0])
	for _, arg := range args[1:] {
		if len(text) > 256 {
			break
		}
		text += fmt.Sprintf("'%.128s' ", arg)
	}
	return replyError(text)
}

// errorText is an error as clients see it: a word in capitals, then what
// happened.
func errorText(err error) string {
	var words replyError
	if errors.As(err, &words) {
		return string(words)
	}
	code := events.ErrInternal
	errors.As(err, &code)
	return code.RESPWord() + " " + strings.TrimPrefix(err.Error(), code.Error()+": ")
}
