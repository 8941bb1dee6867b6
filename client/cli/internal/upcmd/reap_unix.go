//go:build unix

package upcmd

import (
	"errors"
	"fmt"
	"os"
	"os/signal"
	"syscall"

	"dht/client/cli/internal/app"
)

// runAsInit acts as PID 1 of a container. It runs the same command line as a child, forwards signals to it, reaps
// orphans, and exits with the child's status. Two processes are needed because reaping waits for any child process. In
// a single process, it would take the exit statuses that the command itself is waiting for.
func runAsInit() error {
	self, err := os.Executable()
	if err != nil {
		return fmt.Errorf("find this program: %w", err)
	}

	signals := make(chan os.Signal, 8)
	signal.Notify(signals, syscall.SIGINT, syscall.SIGTERM, syscall.SIGHUP, syscall.SIGQUIT)
	defer signal.Stop(signals)

	child, err := os.StartProcess(self, os.Args, &os.ProcAttr{
		Files: []*os.File{os.Stdin, os.Stdout, os.Stderr},
		Sys:   &syscall.SysProcAttr{Setpgid: true}, // so that Ctrl-C reaches it only once, forwarded
	})
	if err != nil {
		return fmt.Errorf("start a child process: %w", err)
	}

	exited := make(chan error, 1)
	go func() { exited <- reap(child.Pid) }()
	for {
		select {
		case s := <-signals:
			_ = child.Signal(s)
		case err := <-exited:
			return err
		}
	}
}

// reap reaps processes until pid exits, and returns its status as an error.
func reap(pid int) error {
	for {
		var status syscall.WaitStatus
		exited, err := syscall.Wait4(-1, &status, 0, nil)
		switch {
		case errors.Is(err, syscall.EINTR):
		case err != nil:
			return fmt.Errorf("wait for process %d: %w", pid, err)
		case exited != pid:
		case status.Signaled():
			// Shells report a death by a signal in the same way.
			return app.Reported(app.ExitError(128 + int(status.Signal())))
		case status.ExitStatus() != app.ExitOK:
			return app.Reported(app.ExitError(status.ExitStatus()))
		default:
			return nil
		}
	}
}
