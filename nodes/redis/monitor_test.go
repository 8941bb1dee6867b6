package redis_test

import (
	"bufio"
	"fmt"
	"os"
	"os/exec"
	"regexp"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"dht/events"
	"dht/nodes/nodetest"
	"dht/nodes/nodetest/needs"
	"dht/nodes/redis/redistest"
)

// monitor returns a client that has sent MONITOR.
func monitor(tb testing.TB, addr string) *rawClient {
	tb.Helper()
	v := connect(tb, addr)
	v.want("MONITOR", "+OK\r\n")
	return v
}

var shownLine = regexp.MustCompile(`^\+(\d{10,})\.(\d{6}) \[0 (127\.0\.0\.1:\d+)\] (".*")\r\n$`)

// shown returns the command in the next line of MONITOR, verbatim.
func (v *rawClient) shown() string {
	v.Helper()
	line := v.reply()
	parts := shownLine.FindStringSubmatch(line)
	if parts == nil {
		v.Fatalf("got %q, want a line of MONITOR", line)
	}
	return parts[4]
}

func (v *rawClient) wantShown(lines ...string) {
	v.Helper()
	for _, want := range lines {
		if got := v.shown(); got != want {
			v.Errorf("MONITOR shows %s, want %s", got, want)
		}
	}
}

// MONITOR also shows requests that arrive over the bus.
func TestMonitor_ShowsBusRequests(t *testing.T) {
	c := nodetest.NewCluster(t, nodetest.Three(1, 1))
	s := serve(t, c, redistest.Options{})
	s.byName["linux"].Heard("bus", events.OpPut, []events.Request{{Key: []byte("unseen")}}) // there is no monitor yet
	watcher := monitor(t, s.addr("linux"))
	s.byName["linux"].Heard("bus", events.OpPut, []events.Request{{Key: []byte("l1"), Value: []byte("v\n")}, {Key: []byte("m1")}})
	for _, want := range []string{`[0 unix:bus] "DHT" "put" "l1" "v\n"` + "\r\n", `[0 unix:bus] "DHT" "put" "m1" ""` + "\r\n"} {
		if got := watcher.reply(); !strings.HasSuffix(got, want) {
			t.Errorf("MONITOR shows %q, want %q", got, want)
		}
	}
}

// With -redis ADDR, the golden file is recorded from that Redis.
func TestMonitor_ShowsAsRedis(t *testing.T) {
	t.Parallel()
	script, err := os.ReadFile("testdata/commands.txt")
	if err != nil {
		t.Fatal(err)
	}
	watch := func(addr string) (lines []string) {
		watcher, v := monitor(t, addr), connect(t, addr)
		v.do("FLUSHALL")
		v.do("ECHO begin")
		for watcher.shown() != `"ECHO" "begin"` {
		}
		v.replay("2", script)
		v.do("ECHO end")
		for line := ""; line != `"ECHO" "end"`; {
			// Another node that executes a transaction sends requests for this node's keys.
			if line = watcher.shown(); !strings.HasPrefix(line, `"DHT" `) {
				lines = append(lines, line)
			}
		}
		return lines
	}
	const golden = "testdata/monitor.txt"
	if *redisAddr != "" {
		if err := os.WriteFile(golden, []byte(strings.Join(watch(*redisAddr), "\n")+"\n"), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	file, err := os.ReadFile(golden)
	if err != nil {
		t.Fatal(err)
	}
	want := strings.Split(strings.TrimSpace(string(file)), "\n")
	got := watch(cluster(t).addr("linux"))
	for i := range min(len(got), len(want)) {
		if got[i] != want[i] {
			t.Fatalf("line %d: %s\nRedis: %s", i+1, got[i], want[i])
		}
	}
	if len(got) != len(want) {
		t.Errorf("%d lines, Redis %d", len(got), len(want))
	}
}

// The owner's MONITOR shows forwarded requests, one line per entry.
func TestMonitor_ShowsForwardedRequests(t *testing.T) {
	s := cluster(t)
	entry, owner, v := monitor(t, s.addr("mac")), monitor(t, s.addr("linux")), connect(t, s.addr("mac"))
	v.want("DHT LEVEL one", "+OK\r\n") // so that MSET is no transaction
	v.want(`MSET l1 "a\nb" m1 2 l2 3`, "+OK\r\n")
	entry.wantShown(`"MSET" "l1" "a\nb" "m1" "2" "l2" "3"`)
	owner.wantShown(`"DHT" "info"`) // the nodes connect
	owner.wantShown(`"DHT" "put" "l1" "a\nb"`, `"DHT" "put" "l2" "3"`)
	v.want("get l1", "$3\r\na\nb\r\n")
	entry.wantShown(`"get" "l1"`)
	owner.wantShown(`"DHT" "get" "l1"`)
	v.want("INCR l2", ":4\r\n")
	v.want("RENAME l2 l3", "+OK\r\n")
	v.want("DEL l3", ":1\r\n")
	owner.wantShown(`"DHT" "update" "add" "l2" "1"`, `"DHT" "update" "rename" "l2" "l3"`, `"DHT" "delete" "l3"`)
	entry.wantShown(`"INCR" "l2"`, `"RENAME" "l2" "l3"`, `"DEL" "l3"`)
	v.do(`DHT NODE linux get '{"key":"l1"}'`)
	v.do(`DHT NODE linux keys '{"prefix":"x"}'`)
	v.do("DHT NODE linux get nonsense")
	v.do("DHT NODE linux info")
	v.do("DHT info")
	entry.wantShown(`"DHT" "NODE" "linux" "get" "l1"`, `"DHT" "NODE" "linux" "keys" "x"`, `"DHT" "NODE" "linux" "get" "(unreadable)"`,
		`"DHT" "NODE" "linux" "info"`, `"DHT" "info"`)
	owner.wantShown(`"DHT" "get" "l1"`, `"DHT" "keys" "x"`, `"DHT" "get" "(unreadable)"`, `"DHT" "info"`)
}

func TestMonitor_TruncatesLongCommands(t *testing.T) {
	s := cluster(t)
	watcher, v := monitor(t, s.addr("linux")), connect(t, s.addr("linux"))
	key := "l" + strings.Repeat("k", 1023)
	v.want("SET "+key+" "+strings.Repeat("v", 10_000), "+OK\r\n")
	watcher.wantShown(`"SET" "` + key + `" "` + strings.Repeat("v", 1024) + `... (8976 more bytes)"`)
	v.send("*101\r\n$6\r\nEXISTS\r\n" + strings.Repeat("$1024\r\n"+key+"\r\n", 100))
	if got := v.reply(); got != ":100\r\n" {
		t.Errorf("EXISTS: got %q, want 100", got)
	}
	if line := watcher.shown(); len(line) > 70_000 || !strings.HasSuffix(line, ` "... (36 more arguments)"`) {
		t.Errorf("got a line of %d bytes that ends in %q, want it truncated", len(line), line[len(line)-60:])
	}
}

func TestMonitor_Secrets(t *testing.T) {
	s := cluster(t)
	watcher, v := monitor(t, s.addr("linux")), connect(t, s.addr("linux"))
	for _, command := range []string{"AUTH hush", "AUTH me hush", "HELLO 3 AUTH me hush", "HELLO auth me hush", "HELLO 2 SETNAME x AUTH default hush"} {
		v.do(command)
	}
	watcher.wantShown(`"AUTH" "(redacted)"`, `"AUTH" "(redacted)" "(redacted)"`, `"HELLO" "3" "AUTH" "(redacted)" "(redacted)"`,
		`"HELLO" "auth" "(redacted)" "(redacted)"`, `"HELLO" "2" "SETNAME" "x" "AUTH" "(redacted)" "(redacted)"`)
}

// A monitoring client may use the same commands as in Redis. RESET, QUIT and disconnecting end the monitoring.
func TestMonitor_Ends(t *testing.T) {
	t.Parallel()
	s := cluster(t)
	v := connect(t, s.addr("linux"))
	for _, proto := range []string{"2", "3"} {
		watcher := connect(t, s.addr("linux"))
		watcher.do("HELLO " + proto)
		watcher.want("MONITOR", "+OK\r\n")
		watcher.send("MONITOR\r\n") // gets no reply
		watcher.want("GET l1", "-ERR Replica can't interact with the keyspace\r\n")
		watcher.want("KEYS *", "-ERR Replica can't interact with the keyspace\r\n")
		watcher.want("DHT info", "-ERR Replica can't interact with the keyspace\r\n")
		v.want("PING", "+PONG\r\n")
		watcher.wantShown(`"PING"`)
		watcher.want("RESET", "+RESET\r\n")
		v.want("PING", "+PONG\r\n")
		watcher.want("GET l1", "$-1\r\n")
		watcher.want("MONITOR", "+OK\r\n")
		watcher.want("QUIT", "+OK\r\n")
		if line, err := watcher.in.ReadString('\n'); err == nil {
			t.Errorf("got %q after QUIT, want the connection closed", line)
		}
	}
	var watchers []*rawClient
	for range 16 {
		watchers = append(watchers, monitor(t, s.addr("linux")))
	}
	v.want("MONITOR", "-ERR 16 clients are already monitoring this node\r\n")
	watchers[0].Close()
	needs.Until(t, "a disconnected monitor is still counted", func() bool { return v.do("MONITOR") == "+OK\r\n" })
	s.Stop("linux")
	for _, watcher := range append(watchers[1:], v) {
		for {
			if _, err := watcher.in.ReadString('\n'); err != nil {
				break
			}
		}
	}
}

// A monitor that stops reading slows no other client. It is told how many lines it has missed.
func TestMonitor_SlowReader(t *testing.T) {
	if testing.Short() {
		t.Skip("takes long")
	}
	synctest.Test(t, slowMonitor)
}

func slowMonitor(t *testing.T) {
	l := serveInMemory(t, redistest.Options{})
	watcher, v := l.connect(t), l.connect(t)
	watcher.want("MONITOR", "+OK\r\n")

	const commands = 800
	long := "EXISTS" + strings.Repeat(" l"+strings.Repeat("x", 1000), 30)
	began := time.Now()
	for range commands {
		v.want(long, ":0\r\n")
	}
	if took := time.Since(began); took > 0 {
		t.Errorf("the monitor has delayed the commands by %v", took)
	}

	lost, read := 0, 0
	for lost+read < commands {
		_, line, _ := strings.Cut(watcher.reply(), "] ") // a regular expression would take minutes
		var n int
		if _, err := fmt.Sscanf(line, `"MONITOR" "%d lines lost: this client reads too slowly"`, &n); err == nil {
			lost += n
			continue
		}
		read++
	}
	if lost == 0 || read == 0 || lost+read != commands {
		t.Errorf("of %d lines, %d were read and %d lost; want some of each, adding up", commands, read, lost)
	}
	v.want("PING", "+PONG\r\n")
	if got := watcher.reply(); !strings.HasSuffix(got, "] \"PING\"\r\n") {
		t.Errorf("the monitor receives %q after it has caught up, want the PING", got)
	}
}

// A monitor that does not read is disconnected after the client timeout.
func TestMonitor_StalledClient(t *testing.T) {
	if testing.Short() {
		t.Skip("takes long")
	}
	s := serve(t, nodetest.NewCluster(t, nodetest.Three(1, 1)), redistest.Options{ClientTimeout: 300 * time.Millisecond})
	watcher, v := monitor(t, s.addr("linux")), connect(t, s.addr("linux"))
	command := "EXISTS" + strings.Repeat(" l"+strings.Repeat("x", 1000), 60)
	for end := time.Now().Add(20 * time.Second); strings.Contains(v.do("CLIENT LIST"), watcher.LocalAddr().String()); v.do(command) {
		if time.Now().After(end) {
			t.Fatal("the stalled monitor was not disconnected")
		}
	}
}

func TestMonitor_RedisCLI(t *testing.T) {
	needs.Programs(t, "redis-cli")
	s := cluster(t)
	_, port, _ := strings.Cut(s.addr("linux"), ":")
	for _, args := range [][]string{{}, {"-3"}} {
		cmd := exec.CommandContext(t.Context(), "redis-cli", append(args, "-p", port, "monitor")...)
		out, err := cmd.StdoutPipe()
		if err == nil {
			err = cmd.Start()
		}
		if err != nil {
			t.Fatal(err)
		}
		lines := bufio.NewScanner(out)
		if lines.Scan(); lines.Text() != "OK" {
			t.Errorf("redis-cli monitor printed %q, want OK", lines.Text())
		}
		run(t, "", "redis-cli", s.addr("linux"), "SET", "l1", `v"1`)
		run(t, "", "redis-cli", s.addr("mac"), "GET", "l1")
		for _, want := range []string{`"SET" "l1" "v\"1"`, `"DHT" "get" "l1"`} {
			for lines.Scan() && strings.HasSuffix(lines.Text(), `"DHT" "info"`) {
			}
			if line := shownLine.FindStringSubmatch("+" + lines.Text() + "\r\n"); line == nil || line[4] != want {
				t.Errorf("redis-cli monitor prints %q, want %s", lines.Text(), want)
			}
		}
		if err := lines.Err(); err != nil {
			t.Errorf("reading what redis-cli monitor prints: %v", err)
		}
		_ = cmd.Process.Kill()
		_ = cmd.Wait()
	}
}
