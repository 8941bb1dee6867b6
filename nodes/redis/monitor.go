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

// monitors are the clients that said MONITOR: they are shown every command that
// this node is sent. Safe for concurrent use.
type monitors struct {
	active atomic.Pointer[[]*monitor] // nil where nobody does: that is all a command costs then

	mu sync.Mutex // held while watching is replaced
}

const (
	maxMonitors       = 16      // at once: each command is written to each
	maxMonitorBacklog = 1 << 20 // bytes of lines that wait for one to read
)

func (m *monitors) add(mon *monitor) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	var all []*monitor
	if old := m.active.Load(); old != nil {
		all = *old
	}
	if len(all) >= maxMonitors {
		return command.Error(fmt.Sprintf("ERR %d clients monitor this node already", maxMonitors))
	}
	all = append(slices.Clone(all), mon)
	m.active.Store(&all)
	return nil
}

// remove frees the place of one, if it has one.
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

// monitor is one such client. What it does not read in time is lost, counted and said.
type monitor struct {
	feed
	lost atomic.Int64 // lines
}

// send queues a line.
func (m *monitor) send(line []byte) {
	if !m.add(line, maxMonitorBacklog) {
		m.lost.Add(1)
	}
}

// swap returns what is queued, for spare.
func (m *monitor) swap(spare []byte) (lines []byte) {
	lost := m.lost.Swap(0)
	if lines = m.feed.swap(spare); lost > 0 { // in a form that clients can parse, as if this node had sent it
		text := fmt.Sprintf("%d lines lost: this client reads too slowly", lost)
		lines = appendLine(lines, m.session.now(), m.session.conn.LocalAddr().String(), "MONITOR", text)
	}
	return lines
}

// replyMonitor begins to show this client what others send. Once more is not
// answered, as Redis has it.
func replyMonitor(s *session, _ *call) error {
	if s.monitor != nil {
		return nil
	}
	m := &monitor{feed: newFeed(s)}
	if err := s.server.monitors.add(m); err != nil {
		return err
	}
	s.monitor = m
	s.out.Simple("OK")
	_ = s.flush() // in front of the first line
	s.server.background.Go(func() { m.run(m.swap, s.write) })
	return nil
}

// errMonitors is what Redis says, which takes a client that monitors for a
// replica.
const errMonitors command.Error = "ERR Replica can't interact with the keyspace"

// unmonitor shows this client no more.
func (s *session) unmonitor() {
	if s.monitor == nil {
		return
	}
	s.server.monitors.remove(s.monitor)
	s.monitor.close()
	s.monitor = nil
}

func (s *session) now() time.Time { return s.server.node.Clock.Now() }

// monitorCall gives the monitors a command that was begun.
func (s *session) monitorCall(c *call) {
	active := s.server.monitors.active.Load()
	if active == nil || c.cmd.quiet {
		return
	}
	s.monitorLine(*active, redacted(c.cmd.name, c.Args)...)
}

// monitorMessage gives the monitors what a peer's message asks, a line for each
// entry: the key, and what is to become of it.
func (s *session) monitorMessage(c *call, op events.Op, message []byte) {
	active := s.server.monitors.active.Load()
	if active == nil {
		return
	}
	prefix := c.Args
	if last := len(prefix) - 1; len(message) == len(prefix[last]) { // info may do without
		prefix = prefix[:last]
	}
	prefix = slices.Clip(prefix)
	if op == events.OpInfo {
		s.monitorLine(*active, prefix...)
		return
	}
	reqs, err := events.DecodeRequests(message)
	if err != nil {
		s.monitorLine(*active, append(prefix, []byte("(unreadable)"))...)
	}
	for i := range reqs {
		s.monitorLine(*active, appendEntry(prefix, op, &reqs[i])...)
	}
}

// Heard gives the monitors a request that came to this node on another path
// than TCP; path stands where a client's address would, as a Unix socket: clients can
// parse that. It costs next to nothing while nobody monitors.
func (s *Server) Heard(path string, op events.Op, reqs []events.Request) {
	active := s.monitors.active.Load()
	if active == nil {
		return
	}
	prefix := slices.Clip([][]byte{[]byte("DHT"), []byte(op)})
	for i := range reqs {
		line := appendLine(nil, s.node.Clock.Now(), "unix:"+path, appendEntry(prefix, op, &reqs[i])...)
		for _, m := range *active {
			m.send(line)
		}
	}
}

// appendEntry appends to words what one entry of a message asks.
func appendEntry(words [][]byte, op events.Op, r *events.Request) [][]byte {
	switch op {
	case events.OpKeys:
		return append(words, r.Prefix)
	case events.OpPut, events.OpDelete:
		if r.Update == events.UpdateRead {
			return append(words, []byte(r.Update), r.Key)
		}
	}
	switch op {
	case events.OpPut:
		return append(words, r.Key, r.Value)
	case events.OpUpdate:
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

func (s *session) monitorLine(active []*monitor, words ...[]byte) {
	line := appendLine(nil, s.now(), s.conn.RemoteAddr().String(), words...)
	for _, m := range active {
		m.send(line)
	}
}

// redacted is a command without its passwords.
func redacted(name string, args [][]byte) [][]byte {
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

// What is cut of a line is said in the words of Redis's SLOWLOG. A key is never
// cut.
const (
	maxMonitorArg  = events.MaxKey // bytes of one argument
	maxMonitorLine = 64 << 10      // bytes of a line after which no further argument is begun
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
			word, cut = word[:maxMonitorArg], fmt.Sprintf("... (%d more bytes)", more)
		}
		dst = appendQuoted(dst, word, cut)
	}
	return append(dst, '\r', '\n')
}

// appendQuoted appends word between quotes, escaped as Redis does.
func appendQuoted[T ~string | ~[]byte](dst []byte, word T, cut string) []byte {
	const hex = "0123456789abcdef"
	dst = append(dst, '"')
	for i := range len(word) {
		c := word[i]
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
