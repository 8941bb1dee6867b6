package cli_test

import (
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"net"
	"net/http/httptest"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/rogpeppe/go-internal/testscript"

	"dht/client/cli"
	"dht/nodes/nodetest/needs"
)

// TestMain lets the test binary run as dht, and as the NATS server of configs/deploy, so that tests can start both as
// processes.
func TestMain(m *testing.M) {
	needs.Isolate()
	if name := filepath.Base(os.Args[0]); strings.TrimSuffix(name, ".exe") != "dht" {
		passSignalsOn()
	}
	needs.Overlap()
	testscript.Main(m, map[string]func(){"dht": program, "nats-server": natsServer})
}

// program is dht for the scripts. Its completions wait as long as a busy machine needs, but not a whole
// [needs.Patience], because they wait for stopped nodes too. TestCompletion_GivesUp keeps the product's timeout.
func program() {
	if slices.Contains(os.Args, "__complete") {
		os.Exit(cli.CompleteWithin(5 * time.Second))
	}
	os.Exit(cli.Main())
}

// TestScripts runs every script in its own directory and on its own ports. See setup for a script's environment.
func TestScripts(t *testing.T) {
	if testing.Short() {
		t.Skip("slow")
	}
	testscript.Run(t, testscript.Params{
		Dir:   filepath.Join("testdata", "script"),
		Setup: func(env *testscript.Env) error { return setup(t, env) },
		Cmds: map[string]func(*testscript.TestScript, bool, []string){
			"exits":       exits,
			"ready":       ready,
			"up":          up,
			"waitgone":    waitGone,
			"waitoffline": waitOffline,
			"waitport":    waitPort,
			"bytes":       writeBytes,
			"lines":       writeLines,
			"subst":       substitute,
			"during":      during,
			"waitfor":     waitFor,
			"cert":        writeCertificate,
			"ca":          writeCA,
			"issue":       issueCertificate,
			"request":     natsRequest,
			"natsrelay":   natsRelay,
			"needs":       needsPrograms,
			"joinports":   joinPorts,
		},
		RequireExplicitExec: true,
		RequireUniqueNames:  true,
	})
}

// passSignalsOn lets child processes receive SIGHUP and SIGINT even if the tests run under nohup, or as a script's
// background job. Children inherit an ignored signal, but not a handled one.
func passSignalsOn() {
	for _, s := range []os.Signal{syscall.SIGHUP, os.Interrupt} {
		if signal.Ignored(s) {
			signal.Notify(make(chan os.Signal, 1), s)
		}
	}
}

// setup writes three.toml on free ports and makes it the default cluster file;
// $PORT1 … $PORT12 are free too. $MANY is a number of keys.
func setup(t *testing.T, env *testscript.Env) error {
	const ports = 12
	first := needs.Ports(t, ports)
	for i := range ports {
		env.Setenv(fmt.Sprint("PORT", i+1), strconv.Itoa(first+i))
	}
	text := "name = \"three\"\nepoch = 1\ncopies = 1\n"
	for i, n := range [][2]string{{"linux", "md5 % 2 == 0"}, {"mac", "sha1 % 3 == 0"}, {"android", "otherwise"}} {
		text += fmt.Sprintf("[[node]]\nname = %q\nrule = %q\nbus = \"127.0.0.1:%d\"\nroute = \"127.0.0.1:%d\"\n",
			n[0], n[1], first+i, first+i+3)
	}
	env.Setenv("DHT_CONFIG", filepath.Join(env.WorkDir, "three.toml"))
	env.Setenv("XDG_DATA_HOME", filepath.Join(env.WorkDir, "data"))
	env.Setenv("MANY", strconv.Itoa(needs.Many(10_000)))
	env.Setenv("HOME", env.WorkDir)
	env.Vars = append(env.Vars, needs.MutantVariables()...)
	env.Values[testKey{}] = env.T()
	env.Setenv("GORACE", "atexit_sleep_ms=0") // otherwise every race-built process ends a second late
	return os.WriteFile(filepath.Join(env.WorkDir, "three.toml"), []byte(text), 0o600)
}

// testKey is the key under which a script's environment holds its test.
type testKey struct{}

// needs PROGRAM… skips the script if a program is not installed.
func needsPrograms(ts *testscript.TestScript, _ bool, names []string) {
	needs.Programs(ts.Value(testKey{}).(testscript.T), names...)
}

// joinports reserves the ports that dht node --join chooses, until the script ends.
func joinPorts(ts *testscript.TestScript, _ bool, _ []string) {
	lock := needs.JoinPorts(ts.Value(testKey{}).(testscript.T))
	ts.Defer(func() { _ = lock.Close() })
}

// cert FILE writes a self-signed certificate for 127.0.0.1, and its key.
func writeCertificate(ts *testscript.TestScript, _ bool, args []string) {
	server := httptest.NewTLSServer(nil)
	defer server.Close()
	key, err := x509.MarshalPKCS8PrivateKey(server.TLS.Certificates[0].PrivateKey)
	ts.Check(err)
	ts.Check(os.WriteFile(ts.MkAbs(args[0]), slices.Concat(
		pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw}),
		pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: key})), 0o600))
}

// request ADDR SUBJECT FILE sends the contents of FILE to a NATS server, and waits for the reply.
func natsRequest(ts *testscript.TestScript, _ bool, args []string) {
	conn, err := nats.Connect(args[0], nats.Timeout(needs.Patience))
	ts.Check(err)
	defer conn.Close()
	_, err = conn.Request(args[1], []byte(ts.ReadFile(args[2])), needs.Patience)
	ts.Check(err)
}

// exits STATUS COMMAND… runs a command that must exit with STATUS. The script can then check stdout and stderr.
func exits(ts *testscript.TestScript, _ bool, args []string) {
	want, err := strconv.Atoi(args[0])
	ts.Check(err)
	err = ts.Exec(args[1], args[2:]...)
	got := 0
	if err != nil {
		var exit *exec.ExitError
		if !errors.As(err, &exit) {
			ts.Fatalf("%v", err)
		}
		got = exit.ExitCode()
	}
	if got != want {
		ts.Fatalf("%s: exit status %d, want %d", strings.Join(args[1:], " "), got, want)
	}
}

// eventually reports whether cond becomes true within half a minute.
func eventually(cond func() bool) bool { return needs.Poll(needs.Patience, cond) }

// waitgone KEY waits until a key is no longer found.
func waitGone(ts *testscript.TestScript, _ bool, args []string) {
	if !eventually(func() bool { return ts.Exec("dht", "get", args[0]) != nil }) {
		ts.Fatalf("%s still exists", args[0])
	}
	exits(ts, false, []string{"3", "dht", "get", args[0]})
}

// waitoffline KEY [FLAG…] waits until the key's owner is marked down, so that writes to the key are not even sent.
func waitOffline(ts *testscript.TestScript, _ bool, args []string) {
	if !eventually(func() bool {
		_ = ts.Exec("dht", append([]string{"delete", "--timeout", "500ms"}, args...)...)
		return strings.Contains(ts.ReadFile("stderr"), "nothing was done")
	}) {
		ts.Fatalf("the owner of %s is not marked down: %s", args[0], ts.ReadFile("stderr"))
	}
}

// ready NODE… waits until exactly these nodes are up, and have met each other.
func ready(ts *testscript.TestScript, _ bool, names []string) {
	if !eventually(func() bool {
		_ = ts.Exec("dht", "status", "--json", "--timeout", "500ms") // fails with a node down
		return areReady(ts.ReadFile("stdout"), names...)
	}) {
		ts.Fatalf("%v did not become ready: %s", names, ts.ReadFile("stdout"))
	}
}

// up NODE… waits until commands reach these nodes, which need not be ready. A node's log does not show that, because
// the NATS server of a command may not know the node's subscriptions yet.
func up(ts *testscript.TestScript, _ bool, names []string) {
	if !eventually(func() bool {
		_ = ts.Exec("dht", "status", "--json", "--timeout", "500ms")
		return areUp(ts.ReadFile("stdout"), names...)
	}) {
		ts.Fatalf("%v did not come up: %s", names, ts.ReadFile("stdout"))
	}
}

func areUp(status string, names ...string) bool {
	isMissing := func(name string) bool { return !strings.Contains(status, fmt.Sprintf(`{"name":%q,"up":true`, name)) }
	return !slices.ContainsFunc(names, isMissing)
}

// areReady reports whether the JSON of dht status has exactly these nodes up, and all of them ready.
func areReady(status string, names ...string) bool {
	return strings.Count(status, `"up":true`) == len(names) && !strings.Contains(status, `"unready":`) &&
		areUp(status, names...)
}

// waitport PORT… waits until each port accepts connections.
func waitPort(ts *testscript.TestScript, _ bool, ports []string) {
	for _, port := range ports {
		if !eventually(func() bool {
			conn, err := net.Dial("tcp", "127.0.0.1:"+port)
			return err == nil && conn.Close() == nil
		}) {
			ts.Fatalf("port %s does not accept connections", port)
		}
	}
}

// bytes FILE COUNT TEXT fills FILE with COUNT bytes by repeating TEXT.
func writeBytes(ts *testscript.TestScript, _ bool, args []string) {
	count, err := strconv.Atoi(args[1])
	ts.Check(err)
	text := strings.Repeat(args[2], count/len(args[2])+1)[:count]
	ts.Check(os.WriteFile(ts.MkAbs(args[0]), []byte(text), 0o600))
}

// lines FILE COUNT writes a dictionary line for each of COUNT keys.
func writeLines(ts *testscript.TestScript, _ bool, args []string) {
	count, err := strconv.Atoi(args[1])
	ts.Check(err)
	var b strings.Builder
	for i := range count {
		fmt.Fprintf(&b, "{\"key\":\"key %d\",\"value\":\"value %d\"}\n", i, i)
	}
	ts.Check(os.WriteFile(ts.MkAbs(args[0]), []byte(b.String()), 0o600))
}

// subst FILE… expands environment variables in the files.
func substitute(ts *testscript.TestScript, _ bool, files []string) {
	for _, file := range files {
		text := os.Expand(ts.ReadFile(file), ts.Getenv)
		ts.Check(os.WriteFile(ts.MkAbs(file), []byte(text), 0o600))
	}
}

// during TIME COMMAND… repeats a command for the given time.
func during(ts *testscript.TestScript, _ bool, args []string) {
	duration, err := time.ParseDuration(args[0])
	ts.Check(err)
	needs.Poll(duration, func() bool {
		ts.Check(ts.Exec(args[1], args[2:]...))
		return false
	})
}

// waitfor FILE PATTERN [COMMAND…] waits until a line of FILE, which a background process writes, matches PATTERN.
// Meanwhile it repeats COMMAND.
func waitFor(ts *testscript.TestScript, _ bool, args []string) {
	pattern := regexp.MustCompile("(?m)" + args[1])
	var text []byte
	if !eventually(func() bool {
		text, _ = os.ReadFile(ts.MkAbs(args[0])) // the file may not exist yet
		seen := pattern.Match(text)
		if !seen && len(args) > 2 {
			ts.Check(ts.Exec(args[2], args[3:]...))
		}
		return seen
	}) {
		ts.Fatalf("no %s in %s: %s", args[1], args[0], text)
	}
}
