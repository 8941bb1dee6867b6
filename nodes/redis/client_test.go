package redis_test

import (
	"fmt"
	"regexp"
	"strings"
	"testing"

	"dht/nodes/nodetest/needs"
)

// CLIENT REPLY suppresses exactly the replies that Redis does. Otherwise a client would match replies to the wrong
// commands.
func TestClient_Reply(t *testing.T) {
	s := cluster(t)
	for _, tt := range []struct{ send, want string }{
		{"CLIENT REPLY OFF|SET l1 a|GET l1|NOSUCH|SET l1 b|CLIENT REPLY OFF|CLIENT REPLY ON|GET l1", "+OK|$1 b"},
		{"SET l1 c|CLIENT REPLY SKIP|SET l1 d|GET l1", "+OK|$1 d"},
		{"CLIENT REPLY SKIP|NOSUCH|PING", "+PONG"},
		{"CLIENT REPLY SKIP|GET|PING", "+PONG"},
		{"CLIENT REPLY SKIP|CLIENT REPLY SKIP|PING|ECHO x", "$1 x"},
		{"CLIENT REPLY SKIP|CLIENT REPLY ON|PING", "+OK|+PONG"},
		{"CLIENT REPLY SKIP|CLIENT REPLY OFF|PING|CLIENT REPLY ON", "+OK"},
		{"CLIENT REPLY OFF|CLIENT REPLY SKIP|PING|PING|CLIENT REPLY ON", "+OK"},
		{"CLIENT REPLY OFF|CLIENT REPLY FOO|PING|RESET|PING", "+RESET|+PONG"},
		{"GET l1|CLIENT REPLY SKIP|MULTI|SET l1 e|EXEC|GET l1", "$1 d|+QUEUED|*1 +OK|$1 e"},
	} {
		for _, pipelined := range []bool{true, false} {
			v := connect(t, s.addr("mac"))
			v.want("SET l1 "+map[bool]string{true: "z", false: "y"}[pipelined], "+OK\r\n")
			if strings.Contains(tt.send, "MULTI") {
				v.want("SET l1 d", "+OK\r\n")
			}
			commands := strings.Split(tt.send, "|")
			if pipelined {
				v.send(strings.Join(commands, "\r\n") + "\r\n")
			} else {
				for _, command := range commands {
					v.send(command + "\r\n")
				}
			}
			for want := range strings.SplitSeq(tt.want, "|") {
				if got := strings.ReplaceAll(v.reply(), "\r\n", " "); !strings.HasPrefix(got, want) {
					t.Errorf("%s: got %q, want %s", tt.send, got, want)
				}
			}
		}
	}
}

// Suppressed replies are dropped whatever their size.
func TestClient_ReplyOffLarge(t *testing.T) {
	v := connect(t, cluster(t).addr("linux"))
	v.want("SET l1 "+strings.Repeat("x", 50_000), "+OK\r\n")
	gets := strings.Repeat(" l1", 100)
	v.send("CLIENT REPLY SKIP\r\nMGET" + gets + "\r\nECHO a\r\nCLIENT REPLY OFF\r\nMGET" + gets + "\r\nCLIENT REPLY ON\r\nPING\r\n")
	for _, want := range []string{"$1\r\na\r\n", "+OK\r\n", "+PONG\r\n"} {
		if got := v.reply(); got != want {
			t.Fatalf("got %.80q, want %q", got, want)
		}
	}
}

var clientLine = regexp.MustCompile(`^id=\d+ addr=127\.0\.0\.1:\d+ laddr=127\.0\.0\.1:\d+ fd=\d+ name=\S* age=\d+ idle=\d+ flags=[NO] db=0 sub=0 psub=0 ssub=0 multi=-1 ` +
	`qbuf=\d+ qbuf-free=\d+ argv-mem=0 multi-mem=0 rbs=\d+ rbp=\d+ obl=\d+ oll=0 omem=0 tot-mem=\d+ events=r cmd=\S+ user=default redir=-1 resp=[23]( lib-name=\S*)?( lib-ver=\S*)?$`)

// lines sends a command and returns the lines of its bulk reply.
func (v *rawClient) lines(command string) []string {
	v.Helper()
	_, text, _ := strings.Cut(v.do(command), "\r\n")
	return strings.FieldsFunc(text, func(c rune) bool { return c == '\n' || c == '\r' })
}

func TestClient_List(t *testing.T) {
	s := cluster(t)
	v, other, watcher := connect(t, s.addr("linux")), connect(t, s.addr("linux")), monitor(t, s.addr("linux"))
	other.do("HELLO 3 SETNAME other")
	other.want("SET l1 v", "+OK\r\n")
	id := strings.TrimSpace(other.do("CLIENT ID")[1:])
	other.do("get l1")
	for _, tt := range []struct {
		command  string
		lines    int
		contains []string // each must occur in some line
	}{
		{"CLIENT LIST", 3, []string{" cmd=client|list ", " name=other ", " flags=O ", " cmd=get ", " cmd=monitor ", " resp=3", " laddr=" + s.addr("linux")}},
		{"CLIENT LIST TYPE normal", 3, []string{" name=other "}},
		{"CLIENT LIST type NORMAL", 3, []string{" name=other "}},
		{"CLIENT LIST TYPE replica", 0, nil},
		{"CLIENT LIST TYPE pubsub", 0, nil},
		{"CLIENT LIST ID " + id, 1, []string{"id=" + id + " ", " addr=" + other.LocalAddr().String() + " ", " name=other ", " cmd=get ", " resp=3"}},
		{"CLIENT LIST ID 99999 " + id, 1, []string{"id=" + id + " "}},
		{"CLIENT LIST ID 99999", 0, nil},
		{"CLIENT INFO", 1, []string{" addr=" + v.LocalAddr().String() + " ", " cmd=client|info ", " flags=N ", " resp=2"}},
	} {
		lines := v.lines(tt.command)
		if len(lines) != tt.lines {
			t.Errorf("%s gives %d lines, want %d: %q", tt.command, len(lines), tt.lines, lines)
		}
		for _, line := range lines {
			if !clientLine.MatchString(line) {
				t.Errorf("%s: the line is not in the format of Redis: %s", tt.command, line)
			}
		}
		for _, want := range tt.contains {
			if !strings.Contains(strings.Join(lines, "\n"), want) {
				t.Errorf("%s lacks %q: %q", tt.command, want, lines)
			}
		}
	}
	watcher.Close()
}

// HELP lists subcommands, and each of them exists.
func TestServer_Help(t *testing.T) {
	v := connect(t, cluster(t).addr("linux"))
	for _, name := range []string{"CLIENT", "COMMAND", "CONFIG"} {
		lines := strings.Split(v.do(strings.ToLower(name)+" help"), "\r\n")
		if lines[1] != "+"+name+" <subcommand> [<arg> [value] [opt] ...]. Subcommands are:" || lines[len(lines)-2] != "+    Print this help." {
			t.Errorf("%s HELP: got %q, want the first and last line of Redis", name, lines)
		}
		named := 0
		for _, line := range lines[2:] {
			if word, _, _ := strings.Cut(strings.TrimPrefix(line, "+"), " "); word != "" {
				named++
				if got := v.do(name + " " + word + " a b c d e f"); strings.Contains(got, "unknown subcommand") {
					t.Errorf("%s %s is listed by HELP, but returns %q", name, word, got)
				}
			}
		}
		if named < 4 {
			t.Errorf("%s HELP lists %d subcommands, want at least 4", name, named)
		}
		v.want(name+" FOO", fmt.Sprintf("-ERR unknown subcommand 'FOO'. Try %s HELP.\r\n", name))
	}
}

// An oversized value or command is refused, and the connection stays usable.
func TestServer_HugeValue(t *testing.T) {
	needs.Speed(t)
	v := connect(t, cluster(t).addr("mac"))
	const size = 20_000_000
	set := fmt.Sprintf("*3\r\n$3\r\nSET\r\n$2\r\nl1\r\n$%d\r\n%s\r\n", size, strings.Repeat("x", size))
	v.send("SET l1 v\r\n" + set + "GET l1\r\n")
	refused := fmt.Sprintf("-TOOLARGE a value is at most 1040384 bytes long, this one %d\r\n", size)
	for _, want := range []string{"+OK\r\n", refused, "$1\r\nv\r\n"} {
		if got := v.reply(); got != want {
			t.Errorf("got %.80q, want %q", got, want)
		}
	}
	value := strings.Repeat("x", 1_000_000)
	v.send("*141\r\n$4\r\nMSET\r\n" + strings.Repeat(fmt.Sprintf("$2\r\nl1\r\n$%d\r\n%s\r\n", len(value), value), 70) + "GET l1\r\n")
	for _, want := range []string{"-TOOLARGE a command is at most 67108864 bytes long: send fewer keys at a time\r\n", "$1\r\nv\r\n"} {
		if got := v.reply(); got != want {
			t.Errorf("got %.80q, want %q", got, want)
		}
	}
}
