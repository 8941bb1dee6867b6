package host_test

import (
	"bufio"
	"bytes"
	"crypto/tls"
	"fmt"
	"io"
	"iter"
	"maps"
	"net/http"
	"slices"
	"strings"
	"testing"
	"text/tabwriter"
	"time"

	"github.com/nats-io/nats.go"

	"dht/events"
	"dht/nodes/nodetest/needs"
	"dht/nodes/redis/redistest"
	"dht/nodes/tcp"
)

// credentials are the columns of the matrix. Each password is "secret".
var credentials = []string{"nobody", "wrong", "reader", "writer", "monitor", "admin", "alice"}

// classes lists the users of each permission class. alice is a writer limited to keys that begin with alice/.
var classes = map[string]string{
	"anybody": "nobody wrong reader writer monitor admin alice",
	"user":    "reader writer monitor admin alice",
	"read":    "reader writer admin",
	"write":   "writer admin",
	"own":     "reader writer admin alice",
	"change":  "writer admin alice", // her own keys
	"alice":   "alice",
	"look":    "reader writer monitor admin",
	"see":     "monitor admin",
	"manage":  "admin",
	"node":    "",
}

// TestAccess_Matrix tries every operation on every listener with every login. The operations are taken from the
// program, so a new one without a row fails the test.
func TestAccess_Matrix(t *testing.T) {
	needs.Speed(t)
	t.Parallel()
	l := newSecured(t)
	var text bytes.Buffer
	table := tabwriter.NewWriter(&text, 0, 0, 2, ' ', 0)
	fmt.Fprintln(table, "\t"+strings.Join(credentials, "\t"))
	checks, bypasses := 0, 0
	row := func(what, class string, may func(user string) (bool, string)) {
		allowed, known := classes[class]
		if !known {
			t.Errorf("%s has no row in this matrix", what)
			return
		}
		fmt.Fprint(table, what)
		for _, user := range credentials {
			got, reply := may(user)
			want := slices.Contains(strings.Fields(allowed), user)
			mark := map[bool]string{true: "yes", false: "–"}[got]
			if checks++; got != want {
				bypasses++
				mark += " !"
				t.Errorf("%s as %s: %s", what, user, reply)
			}
			fmt.Fprint(table, "\t"+mark)
		}
		fmt.Fprintln(table)
	}
	l.overTCP(t, row)
	l.asPeer(t, row)
	l.overBus(t, row)
	l.overHTTP(t, row)
	_ = table.Flush()
	t.Logf("%d checks, %d with the wrong result\n%s", checks, bypasses, text.String())
}

type rows func(what, class string, may func(user string) (bool, string))

// tcpClasses are the classes of the commands and subcommands that are not authorized key by key. A container such as
// CLIENT also counts as a command.
var tcpClasses = map[string]string{
	"auth": "anybody", "hello": "user", "quit": "anybody", "reset": "anybody",
	"ping": "user", "echo": "user", "select": "user", "time": "user", "info": "user", "dht": "user",
	"multi": "user", "exec": "user", "discard": "user", "unwatch": "user", "readonly": "user", "readwrite": "user",
	"keys": "read", "scan": "own", "randomkey": "own", "dbsize": "read",
	"monitor": "manage", "flushdb": "manage", "flushall": "manage",
	"publish": "write", "subscribe": "read", "psubscribe": "read", "unsubscribe": "user", "punsubscribe": "user",
	"eval": "user", "evalsha": "user", "eval_ro": "user", "evalsha_ro": "user", // with no keys

	"client": "user", "client|caching": "user", "client|getname": "user", "client|getredir": "user", "client|id": "user",
	"client|info": "user", "client|kill": "manage", "client|list": "see", "client|no-evict": "user",
	"client|no-touch": "user", "client|reply": "user", "client|setinfo": "user", "client|setname": "user",
	"client|tracking": "user", "client|trackinginfo": "user", "client|help": "user",
	"command": "user", "command|count": "user", "command|docs": "user", "command|getkeys": "user",
	"command|info": "user", "command|list": "user", "command|help": "user",
	"config": "user", "config|get": "user", "config|resetstat": "manage", "config|rewrite": "user",
	"config|set": "write", "config|help": "user",
	"function": "user", "function|flush": "user", "function|list": "user", "function|help": "user",
	"memory": "user", "memory|help": "user", "object": "user", "object|help": "user",
	"pubsub": "user", "pubsub|channels": "user", "pubsub|numpat": "user", "pubsub|numsub": "user", "pubsub|help": "user",
	"script": "user", "script|exists": "user", "script|flush": "write", "script|kill": "user", "script|load": "user",
	"script|help": "user",
}

func (l securedNode) overTCP(t *testing.T, row rows) {
	conn, err := tls.Dial("tcp", l.TCPAddr().String(), l.tls)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	_, _ = io.WriteString(conn, "AUTH admin secret\r\nCOMMAND\r\n")
	commands := commandsOf(t, bufio.NewReader(conn))
	for _, name := range slices.Sorted(maps.Keys(commands)) {
		flags := commands[name]
		class := tcpClasses[name]
		if class == "" && flags.keys {
			class = map[bool]string{true: "write", false: "read"}[flags.write]
		}
		row("tcp "+strings.ToUpper(name), class, func(user string) (bool, string) {
			send, closeConn := l.dialTCP(t, user)
			defer closeConn()
			words := strings.Split(name, "|")
			for len(words) < flags.minArgs {
				words = append(words, "1")
			}
			if name == "hello" {
				words = []string{"hello", "3"}
			}
			reply := send(words...)
			return !isRefusal(reply), reply
		})
	}
	for _, test := range []struct{ what, class, line string }{
		{"own key, SET", "change", "SET alice/x 1"},
		{"own key, GET", "own", "GET alice/x"},
		{"all permitted keys, KEYS", "own", "KEYS *"},
		{"the encoding of a value", "read", "OBJECT ENCODING x"},
		{"own key, WATCH", "own", "WATCH alice/x"},
		{"own channel, NUMSUB", "user", "PUBSUB NUMSUB alice/x"},
		{"another channel, NUMSUB", "look", "PUBSUB NUMSUB x"},
		{"client list", "see", "CLIENT LIST"},
		{"reset the statistics", "manage", "CONFIG RESETSTAT"},
		{"a message, put", "write", `DHT put {"key":"x","value":"1"}`},
		{"a message, get", "read", `DHT get {"key":"x"}`},
		{"a message, apply", "manage", `DHT apply {}`},
		{"to a node, put", "write", `DHT NODE linux put {"key":"x","value":"1"}`},
		{"two keys, one of them alice's", "read", "MGET alice/x x"},
		{"a script", "write", "EVAL x 1 x"},
		{"a script that reads", "read", "EVAL_RO x 1 x"},
		{"a script of an own key", "change", "EVAL x 1 alice/x"},
		{"a script that publishes", "write", "EVAL redis.call('publish','x','x') 0"},
		{"flush all scripts", "write", "SCRIPT FLUSH"},
		{"a message of several updates", "write", `DHT update {"key":"alice/x","update":"step"}`},
	} {
		row("tcp "+test.what, test.class, func(user string) (bool, string) {
			send, closeConn := l.dialTCP(t, user)
			defer closeConn()
			reply := send(strings.Fields(test.line)...)
			return !isRefusal(reply), reply
		})
	}
}

// asPeer sends the operations between nodes as numbered requests. A hello only names its sender, and grants nothing.
func (l securedNode) asPeer(t *testing.T, row rows) {
	for sender, node := range map[string]string{"a client": "", "a peer without its certificate": "mac"} {
		for _, op := range append(events.PeerOps(), tcp.OpBeat, tcp.OpScript, tcp.OpExecute) {
			row(fmt.Sprintf("tcp %s after the hello of %s", op, sender), "node", func(user string) (bool, string) {
				conn := l.dialTLS(t)
				defer conn.Close()
				logIn(conn, user)("DHT", "HELLO", fmt.Sprintf(`{"cluster":"secured","node":%q,"to":"linux"}`, node))

				_ = conn.SetDeadline(time.Now().Add(needs.Patience))
				reply, err := redistest.RequestNumbered(conn, op, []byte(`{"key":"x"}`))
				// A connection whose hello was refused stays with the Redis protocol, and returns an error of that.
				isExecuted := err == nil && bytes.HasPrefix(reply, []byte("{")) && !bytes.Contains(reply, []byte("no operation"))
				isEmpty := err == nil && len(reply) == 0 // as the reply to OpScript is
				return isExecuted || isEmpty, string(reply)
			})
		}
	}
}

func isRefusal(reply string) bool {
	return strings.HasPrefix(reply, "-NOAUTH") || strings.HasPrefix(reply, "-NOPERM") || strings.HasPrefix(reply, "-REFUSED")
}

type flags struct {
	minArgs     int
	write, keys bool
}

// commandsOf skips the reply to AUTH and parses the reply to COMMAND.
func commandsOf(t *testing.T, in *bufio.Reader) map[string]flags {
	t.Helper()
	line := func() string {
		text, err := in.ReadString('\n')
		if err != nil {
			t.Fatal(err)
		}
		return strings.TrimSpace(text)
	}
	var value func() any
	value = func() any {
		text := line()
		n := 0
		_, _ = fmt.Sscan(text[1:], &n)
		switch text[0] {
		case '*', '~':
			list := make([]any, n)
			for i := range list {
				list[i] = value()
			}
			return list
		case '$':
			return line()
		case ':':
			return n
		}
		return text[1:]
	}
	value()
	found := map[string]flags{}
	for entries := value().([]any); len(entries) > 0; entries = entries[1:] {
		command := entries[0].([]any)
		entries = append(entries, command[9].([]any)...) // its subcommands
		arity := command[1].(int)
		found[command[0].(string)] = flags{minArgs: max(arity, -arity),
			write: slices.Contains(command[2].([]any), any("write")), keys: command[3].(int) > 0}
	}
	return found
}

func (l securedNode) overBus(t *testing.T, row rows) {
	conns := map[string]*nats.Conn{}
	for _, user := range credentials {
		opts := []nats.Option{nats.Secure(l.tls), nats.ErrorHandler(func(*nats.Conn, *nats.Subscription, error) {})}
		if user != "nobody" {
			opts = append(opts, nats.UserInfo(user, passwordOf(user)))
		}
		if nc, err := nats.Connect(l.NATSAddr(), opts...); err == nil {
			conns[user] = nc
			defer nc.Close()
		}
	}
	try := func(subject string, subscribe bool) func(string) (bool, string) {
		return func(user string) (bool, string) {
			nc := conns[user]
			if nc == nil {
				return false, "login rejected"
			}
			if subscribe {
				sub, err := nc.SubscribeSync(subject)
				if err != nil {
					return false, err.Error()
				}
				defer func() { _ = sub.Unsubscribe() }()
			} else if err := nc.Publish(subject, []byte("{}")); err != nil {
				return false, err.Error()
			}
			_ = nc.Flush()
			reply := fmt.Sprint(nc.LastError())
			return events.ReadViolation(reply).Subject != subject, reply
		}
	}
	s := events.NewSubjects("")
	classOf := map[events.Op]string{events.OpPut: "write", events.OpDelete: "write", events.OpUpdate: "write",
		events.OpGet: "read", events.OpKeys: "read", events.OpInfo: "look", events.OpWatch: "see",
		events.OpApply: "manage", events.OpFollow: "read", events.OpCommit: "write", events.OpTake: "write",
		events.OpRead: "read"}
	for _, op := range append(events.Ops(), events.OpApply) {
		row("bus, publish "+s.Node("linux", op), classOf[op], try(s.Node("linux", op), false))
		if op != events.OpApply {
			row("bus, publish "+s.Broadcast(op), classOf[op], try(s.Broadcast(op), false))
		}
		row("bus, subscribe "+s.Broadcast(op), "node", try(s.Broadcast(op), true))
	}
	for _, op := range append(events.AnyOps(), events.GatewayOps()...) {
		row("bus, publish "+s.Any(op), classOf[op], try(s.Any(op), false))
		row("bus, publish "+s.Of("alice").Any(op), "alice", try(s.Of("alice").Any(op), false))
		row("bus, subscribe "+s.Any(op), "node", try(s.Any(op), true))
	}
	for _, op := range events.PeerOps() {
		row("bus, publish "+s.Peer("linux", op), "node", try(s.Peer("linux", op), false))
	}
	for subject, class := range sorted(map[string]string{
		s.Event("linux", events.EventPut): "node", s.Beat("linux"): "node", s.Journal("linux"): "node",
		"_INBOX.x": "node", "_INBOX.reader.x": "node", "$JS.API.INFO": "node", "$SYS.REQ.SERVER.PING": "node",
		s.Of("alice").Broadcast(events.OpPut): "alice", s.Of("alice").Event("linux", events.EventPut): "node",
		s.Of("bob").Broadcast(events.OpPut): "node",
		// A user who may write has its own subjects, and may reply to itself.
		"_INBOX.admin.x": "manage", "_INBOX.alice.x": "alice", "alice.x": "alice", "reader.x": "node",
		// Between services, only the user that a subject names may publish.
		"dht.public.alice.x": "alice", "dht.public.reader.x": "node", "dht.ask.alice.writer.x": "alice",
		"dht.ask.reader.alice.x": "node", "dht.serve.alice.x": "node", "dht.reply.alice.linux.x": "alice",
	}) {
		row("bus, publish "+subject, class, try(subject, false))
	}
	for subject, class := range sorted(map[string]string{
		">": "node", s.All(): "node", "_INBOX.>": "node", "_INBOX.bob.>": "node", "_INBOX.*": "node",
		"$SYS.>": "node", "dht.peer.>": "node",
		"dht.ask.>": "node", "dht.reply.>": "node", "dht.serve.>": "manage", "*.x": "node", "reader.>": "node",
		s.Beats(): "user", s.Events(): "look", s.Of("alice").Events(): "alice", s.Of("*").Events(): "node",
		s.Of("alice").Broadcast(events.OpPut): "node",
	}) {
		row("bus, subscribe "+subject, class, try(subject, true))
	}
}

func (l securedNode) overHTTP(t *testing.T, row rows) {
	browser := &http.Client{Transport: &http.Transport{TLSClientConfig: l.tls}}
	defer browser.CloseIdleConnections()
	for line, class := range sorted(map[string]string{
		"GET healthz": "anybody", "GET readyz": "anybody", "GET ": "anybody", "GET assets/app.js": "anybody",
		"GET metrics": "see", "GET v1/subjects": "user",
		"GET nats/varz": "see", "GET v1/status": "user", "HEAD v1/events": "user",
		"GET v1/keys/x": "read", "HEAD v1/keys/x": "read", "PUT v1/keys/x": "write", "DELETE v1/keys/x": "write",
		"GET v1/keys/alice%2Fx": "own", "PUT v1/keys/alice%2Fx": "change", "DELETE v1/keys/?key64=eA==": "write",
		"GET v1/explain/x": "read", "GET v1/keys": "own", "GET v1/keys?prefix=x": "read",
	}) {
		method, path, _ := strings.Cut(line, " ")
		row("http "+method+" /"+path, class, func(user string) (bool, string) {
			r, err := http.NewRequestWithContext(t.Context(), method, l.PageURL()+path, nil)
			if err != nil {
				t.Fatal(err)
			}
			if user != "nobody" {
				r.SetBasicAuth(user, passwordOf(user))
			}
			answer, err := browser.Do(r)
			if err != nil {
				t.Fatal(err)
			}
			defer answer.Body.Close()
			return answer.StatusCode != http.StatusUnauthorized && answer.StatusCode != http.StatusForbidden, answer.Status
		})
	}
}

// sorted yields a map in the order of its keys.
func sorted(m map[string]string) iter.Seq2[string, string] {
	return func(yield func(string, string) bool) {
		for _, key := range slices.Sorted(maps.Keys(m)) {
			if !yield(key, m[key]) {
				return
			}
		}
	}
}
