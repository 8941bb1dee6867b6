//go:build unix

package chaos_test

import (
	"fmt"
	"net"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/nats-io/nats.go"

	"dht/configs"
	"dht/nodes/access"
	"dht/nodes/nodetest/needs"
)

// tourStep is a command of the README, the machine on which it runs, and some lines of its output.
// The machine is empty in the part about one machine.
type tourStep struct {
	machine, command string
	output           []string
}

func readmeTour(t *testing.T) (steps []tourStep) {
	t.Helper()
	readme, err := os.ReadFile("../../../README.md")
	if err != nil {
		t.Fatal(err)
	}
	for _, block := range regexp.MustCompile("(?s)```text\n(.*?)\n```").FindAllStringSubmatch(string(readme), -1) {
		for line := range strings.SplitSeq(block[1], "\n") {
			if machine, command, found := strings.Cut(line, "$ "); found {
				command, _, _ = strings.Cut(command, " # ")
				steps = append(steps, tourStep{machine: machine, command: strings.TrimSpace(command)})
				continue
			}
			last := &steps[len(steps)-1]
			last.output = append(last.output, line)
		}
	}
	if len(steps) < 10 {
		t.Fatalf("found only %d commands", len(steps))
	}
	return steps
}

// outputPattern matches a line of the README's output at any time, and with any text in place of an ellipsis.
func outputPattern(line string) string {
	pattern := regexp.MustCompile(`\d\d+`).ReplaceAllLiteralString(regexp.QuoteMeta(line), `\d+`)
	return "(?m)^" + strings.ReplaceAll(pattern, "…", ".*") + "$"
}

type machineDialer struct{ machine }

// Dial connects from inside the machine's network. It implements [nats.CustomDialer].
func (m machineDialer) Dial(network, address string) (conn net.Conn, err error) {
	err = m.Do(func() (err error) {
		conn, err = net.Dial(network, address)
		return err
	})
	return conn, err
}

// natsRequest does what a "nats req" command does, so that the tool need not be installed. It returns the replies.
func (m machine) natsRequest(t *testing.T, command string, login ...nats.Option) (replies string) {
	t.Helper()
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatalf("%s: %v", command, err)
		}
	}

	var subject, body string
	var count int
	if !strings.Contains(command, "--replies") {
		command += " --replies 1"
	}
	_, err := fmt.Sscanf(command, "nats req %s %s --replies %d", &subject, &body, &count)
	must(err)

	options := append(login, nats.SetCustomDialer(machineDialer{m}), nats.Timeout(startTimeout))
	conn, err := nats.Connect(nats.DefaultURL, options...)
	must(err)
	defer conn.Close()
	inbox, err := conn.SubscribeSync(conn.NewInbox())
	must(err)
	must(conn.PublishRequest(subject, inbox.Subject, []byte(strings.Trim(body, "'"))))

	for range count {
		reply, err := inbox.NextMsg(startTimeout)
		must(err)
		replies += string(reply.Data) + "\n"
	}
	return replies
}

// tourOneMachine runs the steps that use the nodes of dht up, and then stops those.
func tourOneMachine(t *testing.T, m machine, steps []tourStep, login ...nats.Option) {
	t.Helper()
	run := func(command string) *process { return m.start(t, asUser+command) }

	up := run(steps[0].command)
	defer up.stop()
	up.await(`Ready\.`)

	for _, step := range steps[1:] {
		var output string
		switch {
		case strings.HasPrefix(step.command, "nats"):
			output = m.natsRequest(t, step.command, login...)
		case strings.HasPrefix(step.command, "dht monitor"):
			monitor := run(step.command)
			monitor.await("watching")
			needs.Until(t, "the monitor shows the repeated put", func() bool {
				run(steps[1].command).wait(true)
				output = monitor.output()
				return regexp.MustCompile(outputPattern(step.output[0])).MatchString(output)
			})
			monitor.stop()
		case strings.HasPrefix(step.command, "dht work"):
			worker := run(step.command)
			worker.await(outputPattern(step.output[0]))
			output = worker.output()
			worker.stop()
		case strings.HasPrefix(step.command, "dht dump --node"):
			needs.Until(t, "the node has the key", func() bool { // its copy may follow the reply to the put
				output = run(step.command).wait(true).output()
				return regexp.MustCompile(outputPattern(step.output[0])).MatchString(output)
			})
		case strings.HasPrefix(step.command, "dht --tcp"): // only a terminal is told the entry node
			const inTerminal = `env NO_COLOR=1 TERM=xterm SHELL=/bin/sh script -qec "%s" /dev/null`
			output = strings.ReplaceAll(run(fmt.Sprintf(inTerminal, step.command)).wait(true).output(), "\r", "")
		default:
			output = run(step.command).wait(true).output()
		}

		for _, line := range step.output {
			if !regexp.MustCompile(outputPattern(line)).MatchString(output) {
				t.Errorf("%s prints\n%s\nthe README shows\n%s", step.command, output, line)
			}
		}
	}
}

// TestManual_ReadmeTour types the README from top to bottom, and compares the output. Both of its parts use the same
// home directory on linux.
func TestManual_ReadmeTour(t *testing.T) {
	needs.Time(t)
	needs.Programs(t, "redis-cli", "script")
	t.Parallel()
	_, machines := addMachines(t, "linux", "mac", "pi")
	for name, m := range machines {
		m = m.withUser(t)
		m.env = append(m.env, "TZ=UTC")
		m.start(t, "touch linger").wait(true)
		machines[name] = m
	}

	procfile, err := filepath.Abs("../../../Procfile")
	if err != nil {
		t.Fatal(err)
	}
	machines["linux"].start(t, "install -m 644 '"+procfile+"' .").wait(true)

	steps := readmeTour(t)
	second := slices.IndexFunc(steps, func(s tourStep) bool { return s.machine != "" })
	tourOneMachine(t, machines["linux"], steps[:second])
	tourThreeMachines(t, machines, steps[second:])
}

// TestManual_ReadmeSecured types the README's part about one machine against a cluster as dht init makes it: with TLS,
// users and three copies. Without a Procfile, dht up starts that cluster, because it is the default.
func TestManual_ReadmeSecured(t *testing.T) {
	needs.Time(t)
	needs.Programs(t, "script")
	t.Parallel()
	_, machines := addMachines(t, "linux")
	m := machines["linux"].withUser(t)
	m.start(t, asUser+"dht init home linux=127.0.0.1 mac=127.0.0.1 android=127.0.0.1").wait(true)
	home := filepath.Join(m.dir, "home")
	user, password, err := configs.LoadLogin(filepath.Join(home, "login"))
	if err != nil {
		t.Fatal(err)
	}

	// The lines that differ, because every node owns every key.
	atThreeCopies := map[string][]string{
		"dht put greeting hello":                   {"stored on … and …"},
		"dht explain greeting":                     {"The key belongs to linux, android and mac.…"},
		"dht monitor dht.put":                      {"14:29:40.449 put    greeting … stored…"},
		"dht --tcp 127.0.0.1:7401 put greeting hi": {"stored on … and …"},
		`nats req dht.put '{"key":"greeting","value":"hello"}' --replies 3 --reply-timeout 2s`: {
			`{"node":"linux","status":"stored",…}`,
			`{"node":"mac","status":"left",…}`,
			`{"node":"android","status":"left",…}`,
		},
	}
	steps := slices.DeleteFunc(readmeTour(t), func(s tourStep) bool { return s.machine != "" })
	for i, step := range steps {
		if output, differs := atThreeCopies[step.command]; differs {
			steps[i].output = output
		}
	}

	tourOneMachine(t, m, steps, nats.UserInfo(user, password), nats.CustomInboxPrefix(access.Inbox(user)),
		nats.RootCAs(filepath.Join(home, "tls", "ca.pem")))
}

// tourThreeMachines runs each step on the machine in its prompt.
func tourThreeMachines(t *testing.T, machines map[string]machine, steps []tourStep) {
	t.Helper()
	nodes := map[string]*process{}
	var invite, previous *process
	for _, step := range steps {
		m := machines[step.machine]
		run := func(command string) *process { return m.start(t, asUser+command) }
		switch command := step.command; {
		case strings.HasSuffix(command, "dht init home"):
			// The reader is still in the clone, which is deleted later. The host name is that of the test's machine.
			const script = "sh -ec 'mkdir -p clone/.git; cd clone; %s linux=%s; rm -r ~/clone'"
			run(fmt.Sprintf(script, command, m.Addr())).wait(true)
		case strings.HasPrefix(command, "dht service install"):
			install := run(command)
			nodes[step.machine] = m.startUnit(t, step.machine)
			install.wait(true)
		case strings.HasPrefix(command, "dht invite"):
			invite = run(command)
			previous = invite
		case strings.HasPrefix(command, "dht join"):
			join := run(strings.Replace(command, "TOKEN", invite.token(), 1))
			nodes[step.machine] = m.startUnit(t, step.machine)
			join.wait(true)
			invite.wait(true)
		case strings.HasPrefix(command, "export"):
			password := run("sh -c '" + command + "; echo $REDISCLI_AUTH'").wait(true).await(`(?m)^\w+\.\w+$`)
			m.env = append(m.env, "REDISCLI_AUTH="+password)
			machines[step.machine] = m
		case strings.Contains(command, "poweroff"):
			_ = nodes[step.machine].cmd.Process.Kill()
		case strings.HasPrefix(command, "redis-cli"):
			previous = run(strings.Replace(command, "redis-cli", "redis-cli --no-raw", 1)).wait(true)
		case strings.HasPrefix(command, "dht delete"):
			// The states of the first two seconds after the change to three copies still need pi; see reference/history.md.
			needs.Until(t, "history has passed the move", func() bool {
				p := run("dht dump --at now")
				<-p.exited
				return p.cmd.ProcessState.Success()
			})
			run(command).wait(true)
		case command == "dht undo":
			// script provides a terminal. The answers are typed ahead, so they do not follow their questions.
			const typed = `sh -c 'printf "1\ny\n" | TERM=xterm SHELL=/bin/sh script -qec "dht undo" /dev/null'`
			previous = run(typed).wait(true)
			for _, line := range step.output {
				text, _, _ := strings.Cut(line, " [")
				previous.await(strings.TrimSuffix(strings.TrimPrefix(outputPattern(text), "(?m)^"), "$"))
			}
			continue
		default:
			previous = run(command).wait(command != "dht status") // it fails while a node is down
		}
		for _, line := range step.output {
			previous.await(outputPattern(line))
		}
	}
}

// Outside a clone, a node of the example is drained, and comes back by the advice of dht doctor.
func TestExample_DrainedNodeComesBack(t *testing.T) {
	needs.Time(t)
	t.Parallel()
	_, machines := addMachines(t, "laptop")
	m := machines["laptop"]

	up := m.start(t, "dht up")
	up.await(`Ready\.`)
	m.start(t, "dht drain mac --yes").wait(true)
	up.stop()
	m.start(t, "dht up").await(`Ready\.`)

	advice := m.start(t, "dht doctor").await(`dht (-c \S+ )?apply \S+`)
	m.start(t, advice+" --yes").wait(true)
	m.start(t, "dht rules --live").wait(true).await("mac")
}
