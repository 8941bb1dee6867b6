//go:build unix

package accidents_test

import (
	"os/exec"
	"strings"
	"syscall"

	"github.com/creack/pty"
)

const question = "[y/N]"

// atTerminal runs dht with a terminal, and gives each question the answer.
func (m *machine) atTerminal(answer string, args ...string) *process {
	m.t.Helper()
	return m.runAtTerminal(answer, exec.Command(executable(m.t), args...))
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
	cmd.Env = []string{"TERM=xterm", "NO_COLOR=1"}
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
