package redis

import (
	"cmp"
	"fmt"
	"maps"
	"net"
	"slices"
	"strings"
	"syscall"
	"time"

	"dht/nodes/access"
	"dht/nodes/database"
	"dht/nodes/redis/command"
	"dht/nodes/tcp/resp"
)

// clientCommands returns CLIENT and its subcommands, which concern the connection.
func clientCommands() []handler {
	return []handler{container("CLIENT", "2.4.0",
		handler{name: "CACHING", arity: 3, barrier: true, reply: replyCaching, since: "6.0.0",
			help: "(YES|NO)\nEnable or disable tracking of the keys that the next command reads."},
		handler{name: "GETNAME", arity: 2, reply: replyGetName, since: "2.6.9",
			help: "\nReturn the name of the current connection."},
		handler{name: "GETREDIR", arity: 2, reply: replyGetRedir, since: "6.0.0",
			help: "\nReturn the client ID we are redirecting to when tracking is enabled."},
		handler{name: "ID", arity: 2, reply: replyID, since: "5.0.0",
			help: "\nReturn the ID of the current connection."},
		handler{name: "INFO", arity: 2, reply: replyClientInfo, since: "6.2.0",
			help: "\nReturn information about the current client connection."},
		handler{name: "KILL", arity: -3, reply: replyKill, quiet: true, role: access.Admin, since: "2.4.0",
			help: "ip:port|[ID client-id|TYPE type|USER username|ADDR ip:port|LADDR ip:port|SKIPME yes/no ...]\n" +
				"Close connections of clients of this node."},
		handler{name: "LIST", arity: -2, reply: replyList, quiet: true, role: access.Monitor, since: "2.4.0",
			help: "[TYPE NORMAL|MASTER|REPLICA|PUBSUB] [ID client-id [client-id ...]]\n" +
				"Return information about client connections: of all, those of a type, or of some IDs."},
		handler{name: "NO-EVICT", arity: 3, reply: replyIgnoredSwitch, quiet: true, since: "7.0.0",
			help: "(ON|OFF)\nAccepted: no client is evicted here."},
		handler{name: "NO-TOUCH", arity: 3, reply: replyIgnoredSwitch, since: "7.2.0",
			help: "(ON|OFF)\nAccepted: no key is evicted here."},
		handler{name: "REPLY", arity: 3, reply: replyReply, since: "3.2.0",
			help: "(ON|OFF|SKIP)\nControl the replies sent to the current connection."},
		handler{name: "SETINFO", arity: 4, reply: replySetInfo, since: "7.2.0",
			help: "(LIB-NAME|LIB-VER) <value>\nSet the name or version of the client library."},
		handler{name: "SETNAME", arity: 3, reply: replySetName, since: "2.6.9",
			help: "<name>\nAssign the name <name> to the current connection."},
		handler{name: "TRACKING", arity: -3, barrier: true, reply: replyTracking, since: "6.0.0",
			help: "(ON|OFF) [PREFIX <prefix> ...] [BCAST] [OPTIN] [OPTOUT] [NOLOOP]\n" +
				"Notify the client when a key that it has read changes."},
		handler{name: "TRACKINGINFO", arity: 2, reply: replyTrackingInfo, since: "6.2.0",
			help: "\nReport tracking status for the current connection."},
	)}
}

const errClientName command.Error = "ERR Client names cannot contain spaces, newlines or special characters."

// isClientName reports whether name has at most 256 bytes, all of them printable ASCII other than a space.
func isClientName(name string) bool {
	return len(name) <= 256 && strings.IndexFunc(name, func(r rune) bool { return r < '!' || r > '~' }) < 0
}

func replyGetName(s *session, _ *call) error {
	if s.name == "" {
		s.out.Null()
	} else {
		s.out.Text(s.name)
	}
	return nil
}

func replySetName(s *session, c *call) error {
	name := string(c.Args[2])
	if !isClientName(name) {
		return errClientName
	}
	s.setName(name)
	return replyOK(s, c)
}

func (s *session) setName(name string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.name = name
}

func replySetInfo(s *session, c *call) error {
	what := strings.ToLower(string(c.Args[2]))
	text := string(c.Args[3])
	if what != "lib-name" && what != "lib-ver" {
		return command.Error("ERR Unrecognized option '" + string(c.Args[2]) + "'")
	}
	if !isClientName(text) {
		return command.Error("ERR " + what + " cannot contain spaces, newlines or special characters.")
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if what == "lib-name" {
		s.library = text
	} else {
		s.libVersion = text
	}
	return replyOK(s, c)
}

func replyID(s *session, _ *call) error {
	s.out.Int(s.id)
	return nil
}

// replyIgnoredSwitch accepts ON or OFF for a setting that has no effect here.
func replyIgnoredSwitch(s *session, c *call) error {
	if !resp.Is(c.Args[2], "ON") && !resp.Is(c.Args[2], "OFF") {
		return command.ErrSyntax
	}
	return replyOK(s, c)
}

// mute is the CLIENT REPLY mode: it selects the replies to suppress. They are written to the buffer as usual, and
// discarded instead of being sent. SKIP sets muteNext, which [session.start] turns into muteThis for one command.
type mute int

const (
	muteNone mute = iota
	muteAll
	muteNext // the reply to the next command
	muteThis // the reply to the current command
)

// replyReply implements CLIENT REPLY. The command cannot be accepted and ignored: a client that has turned replies off
// would take each unexpected reply for that of a later command.
func replyReply(s *session, c *call) error {
	mode := s.mute
	switch strings.ToUpper(string(c.Args[2])) {
	case "ON":
		s.unmute()
		return replyOK(s, c)
	case "OFF":
		mode = muteAll
	case "SKIP":
		if mode != muteAll {
			mode = muteNext
		}
	default:
		return command.ErrSyntax
	}

	_ = s.flush() // earlier replies are still sent
	s.mute = mode
	return nil
}

// unmute discards the suppressed replies and turns replies back on.
func (s *session) unmute() {
	if s.mute != muteNone {
		s.out.Buf = s.out.Buf[:0]
	}
	s.mute = muteNone
}

// unmuted exempts reply from CLIENT REPLY. It is for the confirmations of subscriptions, which Redis treats as
// messages, and so sends even if replies are off.
func unmuted(reply func(*session, *call) error) func(*session, *call) error {
	return func(s *session, c *call) error {
		mode := s.mute
		s.unmute()
		err := reply(s, c)
		if mode != muteNone {
			_ = s.flush()
		}
		s.mute = mode
		return err
	}
}

// client is the part of a session that CLIENT LIST shows. Only the session itself modifies it, under its mu, and other
// sessions read it under that lock.
type client struct {
	name       string
	library    string
	libVersion string
	since      time.Time
	active     time.Time // time of the last write
	snapshot   stateSnapshot
}

// stateSnapshot is the state of a connection when it last sent replies. It is a copy, because the session changes the
// originals without a lock.
type stateSnapshot struct {
	user        string
	command     *handler
	protocol    int
	database    database.Number
	monitoring  bool
	peer        bool // the other end is a node
	in, inFree  int  // used and free bytes of the input buffer
	out, outCap int  // length and capacity of the reply buffer
}

func replyClientInfo(s *session, _ *call) error {
	s.takeSnapshot()
	s.out.Verbatim(s.describe())
	return nil
}

// replyList answers CLIENT LIST [TYPE type | ID id …].
func replyList(s *session, c *call) error {
	keep, err := clientFilter(c.Args[2:])
	if err != nil {
		return err
	}

	s.takeSnapshot()
	var text strings.Builder
	for _, session := range s.server.clients() {
		if keep(session.id) {
			text.WriteString(session.describe())
		}
	}
	s.out.Verbatim(text.String())
	return nil
}

// clientFilter parses the arguments of CLIENT LIST. All clients have the type "normal".
func clientFilter(args [][]byte) (keep func(id int64) bool, err error) {
	word := ""
	if len(args) > 0 {
		word = strings.ToUpper(string(args[0]))
	}

	switch {
	case len(args) == 0:
		return func(int64) bool { return true }, nil
	case word == "TYPE" && len(args) == 2:
		switch strings.ToLower(string(args[1])) {
		case "normal":
			return func(int64) bool { return true }, nil
		case "master", "replica", "slave", "pubsub":
			return func(int64) bool { return false }, nil
		}
		return nil, command.Error(fmt.Sprintf("ERR Unknown client type '%s'", args[1]))
	case word == "ID" && len(args) > 1:
		wanted := map[int64]bool{}
		for _, arg := range args[1:] {
			id, err := command.ParseInt(arg)
			if err != nil {
				return nil, command.Error("ERR Invalid client ID")
			}
			wanted[id] = true
		}
		return func(id int64) bool { return wanted[id] }, nil
	}
	return nil, command.ErrSyntax
}

// clients returns all sessions, oldest first.
func (s *Server) clients() []*session {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.SortedFunc(maps.Keys(s.sessions), func(a, b *session) int { return cmp.Compare(a.id, b.id) })
}

// takeSnapshot makes the session's current state visible to other goroutines.
func (s *session) takeSnapshot() {
	in, free := s.in.Room()
	now := stateSnapshot{command: s.lastCmd, protocol: max(s.out.Proto, 2), monitoring: s.monitor != nil, peer: s.peer,
		in: in, inFree: free, out: len(s.out.Buf), outCap: cap(s.out.Buf), database: s.database}
	if s.user != nil {
		now.user = s.user.Name
	}

	// Only this goroutine writes s.snapshot, so it can compare without the lock.
	if now == s.snapshot {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.snapshot = now
}

// describe returns the session's line of CLIENT LIST. Fields that the session does not publish have fixed values.
// argv-mem is 0 because arguments alias the input buffer.
func (s *session) describe() string {
	s.mu.Lock()
	defer s.mu.Unlock()

	// The flag N marks a normal client and O a monitor, as in Redis. NULL means that no command is known.
	now := time.Now()
	flags := "N"
	name := "NULL"
	state := &s.snapshot
	if state.monitoring {
		flags = "O"
	}
	if state.command != nil {
		name = strings.ToLower(state.command.name)
	}

	return fmt.Sprintf("id=%d addr=%s laddr=%s fd=%d name=%s age=%d idle=%d flags=%s db=%d sub=0 psub=0 ssub=0 multi=-1"+
		" qbuf=%d qbuf-free=%d argv-mem=0 multi-mem=0 rbs=%d rbp=%d obl=%d oll=0 omem=0 tot-mem=%d events=r cmd=%s"+
		" user=%s redir=-1 resp=%d lib-name=%s lib-ver=%s\n",
		s.id, s.conn.RemoteAddr(), s.conn.LocalAddr(), descriptor(s.conn), s.name, seconds(now.Sub(s.since)),
		seconds(now.Sub(s.active)), flags, state.database,
		state.in, state.inFree, state.outCap, state.outCap, state.out, state.in+state.inFree+state.outCap, name,
		cmp.Or(state.user, "default"), max(state.protocol, 2), s.library, s.libVersion)
}

func seconds(d time.Duration) int { return int(d.Seconds()) }

// descriptor returns the file descriptor of conn, or -1 if it has none.
func descriptor(conn net.Conn) (number int) {
	number = -1
	if c, ok := conn.(syscall.Conn); ok {
		if raw, err := c.SyscallConn(); err == nil {
			_ = raw.Control(func(fd uintptr) { number = int(fd) })
		}
	}
	return number
}

// killFilter selects the connections that CLIENT KILL closes. A zero id, or an empty address or user, matches any.
type killFilter struct {
	id                int64
	addr, laddr, user string
	includeSelf       bool // SKIPME no
	none              bool // TYPE matches no client
}

// replyKill implements CLIENT KILL ADDR, and CLIENT KILL FILTER VALUE …, which returns a count.
func replyKill(s *session, c *call) error {
	if len(c.Args) == 3 {
		if killClients(s, killFilter{addr: string(c.Args[2]), includeSelf: true}) == 0 {
			return command.Error("ERR No such client")
		}
		return replyOK(s, c)
	}

	v, err := parseKillFilter(s, c.Args[2:])
	if err == nil {
		s.out.Int(killClients(s, v))
	}
	return err
}

func parseKillFilter(s *session, args [][]byte) (v killFilter, err error) {
	if len(args)%2 != 0 {
		return v, command.ErrSyntax
	}

	for ; len(args) > 0; args = args[2:] {
		switch text := string(args[1]); strings.ToUpper(string(args[0])) {
		case "ID":
			v.id, err = command.ParseInt(args[1])
			if err != nil || v.id < 1 {
				return v, command.Error("ERR client-id should be greater than 0")
			}
		case "ADDR":
			v.addr = text
		case "LADDR":
			v.laddr = text
		case "USER":
			v.user = text
			if s.server.Users == nil && text != "default" {
				return v, command.Error(fmt.Sprintf("ERR No such user '%s'", text))
			}
		case "TYPE":
			keep, err := clientFilter([][]byte{[]byte("TYPE"), args[1]})
			if err != nil {
				return v, err
			}
			// The filter for a type keeps all clients or none, whatever their ID.
			v.none = v.none || !keep(0)
		case "SKIPME":
			v.includeSelf = resp.Is(args[1], "NO")
			if !v.includeSelf && !resp.Is(args[1], "YES") {
				return v, command.ErrSyntax
			}
		default:
			return v, command.ErrSyntax
		}
	}
	return v, nil
}

// killClients closes the matching connections and returns their number. Connections from other nodes match only by ID
// or address.
func killClients(s *session, v killFilter) (n int64) {
	for _, other := range s.server.clients() {
		switch {
		case v.none:
		case other == s && !v.includeSelf:
		case !other.matchesFilter(v):
		case other == s:
			n++
			s.quit = true // close after the reply
		default:
			n++
			_ = other.conn.Close()
		}
	}
	return n
}

func (s *session) matchesFilter(v killFilter) bool {
	s.mu.Lock()
	defer s.mu.Unlock()

	switch {
	case v.id != 0 && v.id != s.id:
		return false
	case v.addr != "" && v.addr != s.conn.RemoteAddr().String():
		return false
	case v.laddr != "" && v.laddr != s.conn.LocalAddr().String():
		return false
	case v.user != "" && v.user != cmp.Or(s.snapshot.user, "default"):
		return false
	}

	byIDOrAddress := v.id != 0 || v.addr != "" || v.laddr != ""
	return byIDOrAddress || !s.snapshot.peer
}
