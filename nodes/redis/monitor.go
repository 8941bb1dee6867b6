package redis

import (
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"dht/events"
	"dht/nodes/redis/command"
	"dht/nodes/tcp/resp"
)

// monitors is the set of clients that sent MONITOR. It is safe for concurrent use.
type monitors struct {
	active atomic.Pointer[[]*monitor] // nil if empty, so that a command then costs one load

	mu sync.Mutex // serializes updates of active
}

const (
	maxMonitors       = 16      // every command is written to each of them
	maxMonitorBacklog = 1 << 20 // unread bytes per monitor
)

func (m *monitors) add(mon *monitor) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	var all []*monitor
	if old := m.active.Load(); old != nil {
		all = *old
	}
	if len(all) >= maxMonitors {
		return command.Error(fmt.Sprintf("ERR %d clients are already monitoring this node", maxMonitors))
	}
	all = append(slices.Clone(all), mon)
	m.active.Store(&all)
	return nil
}

// remove removes mon, if it is present.
func (m *monitors) remove(mon *monitor) {
	m.mu.Lock()
	defer m.mu.Unlock()
	all := m.active.Load()
	if all == nil {
		return
	}
	rest := slices.DeleteFunc(slices.Clone(*all), func(other *monitor) bool { return other == mon })
	if len(rest) == 0 {
		m.active.Store(nil)
		return
	}
	m.active.Store(&rest)
}

// monitor is a client that sent MONITOR, to which a [pusher] pushes the lines. Lines that it does not read in time are
// dropped, and their count is reported.
type monitor struct {
	pusher
	lost atomic.Int64 // dropped lines
}

// send queues a line.
func (m *monitor) send(line []byte) {
	if !m.add(line, maxMonitorBacklog) {
		m.lost.Add(1)
	}
}

// swap is like [pusher.swap], and appends a notice if lines were dropped.
func (m *monitor) swap(spare []byte) (lines []byte) {
	lost := m.lost.Swap(0)
	lines = m.pusher.swap(spare)
	if lost > 0 { // formatted as a command from this node, so that clients can parse it
		text := fmt.Sprintf("%d lines lost: this client reads too slowly", lost)
		s := m.session
		lines = appendLine(lines, s.server.node.Clock.Now(), s.conn.LocalAddr().String(), "MONITOR", text)
	}
	return lines
}

// replyMonitor implements MONITOR. A repeated MONITOR gets no reply, as in Redis.
func replyMonitor(s *session, _ *call) error {
	if s.monitor != nil {
		return nil
	}
	m := &monitor{pusher: newPusher(s)}
	if err := s.server.monitors.add(m); err != nil {
		return err
	}

	s.monitor = m
	s.out.Simple("OK")
	_ = s.flush() // OK must precede the first line
	s.server.background.Go(func() { m.run(func() error { return m.flush(m.swap) }) })
	return nil
}

// errMonitors is the error of Redis, which treats a monitor as a replica.
const errMonitors command.Error = "ERR Replica can't interact with the keyspace"

func (s *session) unmonitor() {
	if s.monitor == nil {
		return
	}
	s.server.monitors.remove(s.monitor)
	s.monitor.close()
	s.monitor = nil
}

// monitorCall sends a command to the monitors.
func (s *session) monitorCall(c *call) {
	active := s.server.monitors.active.Load()
	if active == nil || c.cmd.quiet {
		return
	}
	s.server.monitorLine(*active, s.conn.RemoteAddr().String(), redacted(c.cmd.name, c.Args)...)
}

// monitorMessage sends the monitors a message in dht's own protocol, which the DHT command c carries. A message is a
// list of requests, also called entries, and each gets a line.
func (s *session) monitorMessage(c *call, op events.Op, message []byte) {
	active := s.server.monitors.active.Load()
	if active == nil {
		return
	}

	// Each line begins with the words of the command, without the message. The message is the last argument, unless the
	// command is a DHT INFO without one. message is then empty, so comparing the lengths tells the two cases apart.
	prefix := c.Args
	if last := len(prefix) - 1; len(message) == len(prefix[last]) {
		prefix = prefix[:last]
	}
	// Without spare capacity, each append below makes a copy.
	prefix = slices.Clip(prefix)

	client := s.conn.RemoteAddr().String()
	if op == events.OpInfo {
		s.server.monitorLine(*active, client, prefix...)
		return
	}

	if op.Polls() {
		s.server.monitorLine(*active, client, append(prefix, message)...)
		return
	}

	reqs, err := events.DecodeRequests(message)
	if err != nil {
		s.server.monitorLine(*active, client, append(prefix, []byte("(unreadable)"))...)
	}
	for i := range reqs {
		s.server.monitorLine(*active, client, appendEntry(prefix, op, &reqs[i])...)
	}
}

// Heard reports to the monitors a request that did not arrive over TCP. path is shown as a Unix socket address, which
// clients can parse. Heard is nearly free when there are no monitors.
func (s *Server) Heard(path string, op events.Op, reqs []events.Request) {
	active := s.monitors.active.Load()
	if active == nil {
		return
	}
	prefix := slices.Clip([][]byte{[]byte("DHT"), []byte(op)})
	for i := range reqs {
		s.monitorLine(*active, "unix:"+path, appendEntry(prefix, op, &reqs[i])...)
	}
}

// appendEntry appends the arguments of one request to words.
func appendEntry(words [][]byte, op events.Op, r *events.Request) [][]byte {
	switch {
	case op == events.OpKeys:
		return append(words, r.Prefix)
	// A put or delete message may also contain reads. Such an entry is shown as the word "read" and its key.
	case r.Update == events.UpdateRead && (op == events.OpPut || op == events.OpDelete):
		return append(words, []byte(r.Update), r.Key)
	case op == events.OpPut:
		return append(words, r.Key, r.Value)
	case op == events.OpUpdate:
		words = append(words, []byte(r.Update), r.Key)
		if r.Update == events.UpdateRename {
			words = append(words, r.Other)
		}
		if len(r.Value) > 0 {
			words = append(words, r.Value)
		}
		return words
	}
	return append(words, r.Key)
}

// monitorLine sends the monitors one line about the client with that address.
func (s *Server) monitorLine(active []*monitor, client string, words ...[]byte) {
	line := appendLine(nil, s.node.Clock.Now(), client, words...)
	for _, m := range active {
		m.send(line)
	}
}

// redacted returns args with the passwords replaced.
func redacted(name string, args [][]byte) [][]byte {
	// secrets counts the next arguments to hide: all of AUTH, and the two after the option AUTH of HELLO.
	secrets := 0
	switch name {
	case "AUTH":
		secrets = len(args)
	case "HELLO":
	default:
		return args
	}

	args = slices.Clone(args)
	for i := 1; i < len(args); i++ {
		switch {
		case secrets > 0:
			args[i] = []byte("(redacted)")
			secrets--
		case resp.Is(args[i], "AUTH"):
			secrets = 2
		}
	}
	return args
}

// Truncation is marked as in Redis's SLOWLOG. A key is never truncated.
const (
	maxMonitorArg  = events.MaxKey // bytes of one argument
	maxMonitorLine = 64 << 10      // no further argument is added to a longer line
)

// appendLine appends one line as MONITOR shows it.
func appendLine[T ~string | ~[]byte](dst []byte, at time.Time, client string, words ...T) []byte {
	dst = fmt.Appendf(dst, "+%d.%06d [0 %s]", at.Unix(), at.Nanosecond()/1000, client)
	begun := len(dst)
	for i, word := range words {
		dst = append(dst, ' ')
		if len(dst)-begun > maxMonitorLine {
			dst = appendQuoted(dst, fmt.Sprintf("... (%d more arguments)", len(words)-i), "")
			break
		}

		cut := ""
		if more := len(word) - maxMonitorArg; more > 0 {
			word = word[:maxMonitorArg]
			cut = fmt.Sprintf("... (%d more bytes)", more)
		}
		dst = appendQuoted(dst, word, cut)
	}
	return append(dst, '\r', '\n')
}

// appendQuoted appends word between quotes, escaped as Redis does. cut is a notice of truncation, which follows word.
func appendQuoted[T ~string | ~[]byte](dst []byte, word T, cut string) []byte {
	const hex = "0123456789abcdef"
	dst = append(dst, '"')
	for i := range len(word) {
		c := word[i]
		// The two string literals are parallel: a character of the first is escaped by the letter at its index in the
		// second.
		switch at := strings.IndexByte("\\\"\n\r\t\a\b", c); {
		case at >= 0:
			dst = append(dst, '\\', `\"nrtab`[at])
		case c < ' ' || c > '~':
			dst = append(dst, '\\', 'x', hex[c>>4], hex[c&15])
		default:
			dst = append(dst, c)
		}
	}
	return append(append(dst, cut...), '"')
}
