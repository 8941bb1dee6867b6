//go:build unix

package accidents_test

import (
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"

	"github.com/creack/pty"

	"dht/nodes/nodetest/needs"
)

const question = "[y/N]"

// atTerminal runs dht with a terminal, and gives each question the answer.
func (m *machine) atTerminal(answer string, args ...string) *process {
	m.t.Helper()
	return m.runAtTerminal(answer, exec.Command(executable(m.t), args...))
}

// typed is like atTerminal, but starts dht as an interactive shell does: in a foreground process group of its own.
func (m *machine) typed(answer string, args ...string) *process {
	m.t.Helper()
	pidFile := filepath.Join(m.t.TempDir(), "pid")
	const job = `sh -c 'echo $$ >"$0"; exec "$@"' "$0" "$@"; exit $?`
	p := m.runAtTerminal(answer, exec.Command("sh", append([]string{"-mc", job, pidFile, executable(m.t)}, args...)...))

	needs.Until(m.t, "the shell starts dht", func() bool {
		text, _ := os.ReadFile(pidFile)
		pid, err := strconv.Atoi(strings.TrimSpace(string(text)))
		if err == nil {
			p.job, _ = os.FindProcess(pid) // it never fails on Unix
		}
		return err == nil
	})
	return p
}

// runAtTerminal runs cmd as the leader of a session with a terminal, and gives each question the answer.
func (m *machine) runAtTerminal(answer string, cmd *exec.Cmd) *process {
	m.t.Helper()
	keyboard, terminal, err := pty.Open()
	check(m.t, err)
	defer terminal.Close()

	cmd.Stdin = terminal
	cmd.Stdout = terminal
	cmd.Stderr = terminal
	cmd.Env = []string{"TERM=xterm", "NO_COLOR=1", "PATH=" + os.Getenv("PATH")}
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true, Setctty: true}

	p := &process{t: m.t, cmd: cmd, exited: make(chan struct{})}
	p.reading.Go(func() {
		defer keyboard.Close()
		buffer := make([]byte, 4096)
		for answered := 0; ; {
			n, err := keyboard.Read(buffer)
			if err != nil { // the command has exited
				return
			}
			_, _ = p.Write(buffer[:n])
			if strings.Count(p.output(), question) > answered {
				answered++
				_, _ = keyboard.WriteString(answer + "\n")
			}
		}
	})
	p.start(m.path("user"), m.port)
	return p
}
