//go:build unix

package chaos_test

import (
	"os"
	"regexp"
	"strings"
	"testing"

	"dht/nodes/nodetest/needs"
)

// tourStep is a command of the README, the machine on which it runs, and some lines of its output.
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
				steps = append(steps, tourStep{machine: machine, command: command})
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

// TestManual_ReadmeTour runs the README's session on three machines, and compares the output.
func TestManual_ReadmeTour(t *testing.T) {
	needs.Time(t)
	needs.Programs(t, "redis-cli")
	t.Parallel()
	_, machines := addMachines(t, "linux", "mac", "pi")
	for name, m := range machines {
		m = m.withUser(t)
		m.env = append(m.env, "TZ=UTC")
		m.start(t, "touch linger").wait(true)
		machines[name] = m
	}
	nodes := map[string]*process{}
	var invite, previous *process
	for _, step := range readmeTour(t) {
		m := machines[step.machine]
		run := func(command string) *process { return m.start(t, asUser+command) }
		switch command := step.command; {
		case command == "dht init home":
			run(command + " linux=" + m.Addr().String()).wait(true) // the host name is that of the test's machine
		case strings.HasPrefix(command, "dht service install"):
			install := run(command)
			nodes[step.machine] = m.startUnit(t, step.machine)
			install.wait(true)
		case strings.HasPrefix(command, "dht invite"):
			invite = run(command)
		case strings.HasPrefix(command, "dht join"):
			join := run(strings.Replace(command, "TOKEN", invite.token(), 1))
			nodes[step.machine] = m.startUnit(t, step.machine)
			join.wait(true)
			invite.wait(true)
		case strings.HasPrefix(command, "export"):
			password := run("sh -c '" + command + "; echo $REDISCLI_AUTH'").wait(true).await(`(?m)^\w+$`)
			m.env = append(m.env, "REDISCLI_AUTH="+password)
			machines[step.machine] = m
		case strings.Contains(command, "poweroff"):
			_ = nodes[step.machine].cmd.Process.Kill()
		case strings.HasPrefix(command, "redis-cli"):
			previous = run(strings.Replace(command, "redis-cli", "redis-cli --no-raw", 1)).wait(true)
		case strings.HasPrefix(command, "dht delete"):
			// The states of the first two seconds after the change to three copies still need pi; see limits.md.
			needs.Until(t, "history has passed the move", func() bool {
				p := run("dht dump --at now")
				<-p.exited
				return p.cmd.ProcessState.Success()
			})
			run(command).wait(true)
		case strings.HasPrefix(command, "dht restore"):
			previous = run(previous.await(`dht restore .*`) + " --yes").wait(true)
		default:
			previous = run(command).wait(command != "dht status") // it fails while a node is down
		}
		for _, line := range step.output {
			previous.await(outputPattern(line))
		}
	}
}
