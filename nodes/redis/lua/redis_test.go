package lua

import (
	"bufio"
	"flag"
	"io"
	"net"
	"os/exec"
	"strconv"
	"strings"
	"testing"
	"time"

	"dht/nodes/nodetest/needs"
	"dht/nodes/tcp/resp"
)

var firstSeed = flag.Uint64("seed", 0, "the first seed of TestDo_MatchesRedis")

// Generated programs return the same replies as in redis-server.
func TestDo_MatchesRedis(t *testing.T) {
	if testing.Short() {
		t.Skip("takes seconds")
	}
	needs.Programs(t, "redis-server")
	const pipelined = 100
	conn := startRedis(t)
	replies, all := bufio.NewReader(conn), NewMachines(time.Minute)
	differences := 0
	for batch := range uint64(needs.Many(10_000) / pipelined) {
		first := *firstSeed + batch*pipelined
		var programs [pipelined]string
		var commands resp.Writer
		for i := range programs {
			programs[i] = generate(first + uint64(i))
			commands.Command([]byte("EVAL"), []byte(programs[i]), []byte("0"), []byte("010"), []byte("3"))
		}
		if _, err := conn.Write(commands.Buf); err != nil {
			t.Fatal(err)
		}
		for i, program := range programs {
			got, err := run(t, all, program, "010", "3")
			want := readReply(t, replies)
			// No program should fail: the comparison would lose everything that it has computed.
			if got != want || err != nil || want[0] == '-' {
				got, want = fromDifference(got, want)
				t.Errorf("seed %d:\n%s\n got %.200q, %v\nwant %.200q", first+uint64(i), program, got, err, want)
				if differences++; differences == 10 {
					t.FailNow()
				}
			}
		}
	}
}

// fromDifference drops most of the common prefix of two replies.
func fromDifference(a, b string) (string, string) {
	const context = 30
	n := 0
	for n < min(len(a), len(b)) && a[n] == b[n] {
		n++
	}
	if n = max(0, n-context); a == b {
		n = 0
	}
	return a[n:], b[n:]
}

func startRedis(t *testing.T) net.Conn {
	addr := needs.Addr(t)
	host, port, _ := net.SplitHostPort(addr)
	cmd := exec.Command("redis-server", "--bind", host, "--port", port, "--save", "", "--dir", t.TempDir())
	cmd.Env = append(cmd.Environ(), "LC_ALL=C") // Redis compares strings by the locale
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _, _ = cmd.Process.Kill(), cmd.Wait() })
	var conn net.Conn
	needs.Eventually(t, func() (err error) { conn, err = net.Dial("tcp", addr); return err })
	t.Cleanup(func() { conn.Close() })
	return conn
}

// readReply returns the bytes of one RESP2 reply.
func readReply(t *testing.T, in *bufio.Reader) string {
	reply, err := in.ReadString('\n')
	if err != nil {
		t.Fatal(err)
	}
	switch n, _ := strconv.Atoi(strings.TrimSpace(reply[1:])); {
	case reply[0] == '$' && n >= 0:
		body := make([]byte, n+2)
		if _, err := io.ReadFull(in, body); err != nil {
			t.Fatal(err)
		}
		reply += string(body)
	case reply[0] == '*':
		for range n {
			reply += readReply(t, in)
		}
	}
	return reply
}
