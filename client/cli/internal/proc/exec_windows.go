package proc

import (
	"os"
	"os/exec"
	"os/signal"
)

// Exec runs a program and exits with its status, because Windows cannot replace a process. It returns only if the
// program cannot be started.
func Exec(path string, argv, env []string) error {
	if err := KillChildrenOnExit(); err != nil {
		return err
	}
	signal.Notify(make(chan os.Signal, 1)) // the console notifies the program too, which decides when to exit
	cmd := &exec.Cmd{Path: path, Args: argv, Env: env, Stdin: os.Stdin, Stdout: os.Stdout, Stderr: os.Stderr}
	err := cmd.Run()
	if cmd.ProcessState != nil {
		os.Exit(cmd.ProcessState.ExitCode())
	}
	return err
}
