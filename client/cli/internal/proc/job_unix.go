//go:build unix

package proc

import (
	"errors"
	"os"
	"os/exec"
	"os/signal"
	"sync"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"dht/events/util/chans"
)

// Group is a process group, identified by the process ID of its leader.
type Group int

// Signal sends sig to every process of the group.
func (g Group) Signal(sig os.Signal) {
	if sig, ok := sig.(syscall.Signal); ok && g > 1 { // kill(2) gives 0 and -1 other meanings
		_ = syscall.Kill(-int(g), sig)
	}
}

// Empty reports whether all processes have exited.
func (g Group) Empty() bool { return errors.Is(syscall.Kill(-int(g), 0), syscall.ESRCH) }

// Detach makes cmd start in its own session, where signals for this process's group or terminal do not reach it.
func Detach(cmd *exec.Cmd) { cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true} }

// NotifyForwarded relays to c the signals that a wrapper passes on to its job. It also catches and drops SIGTSTP, so
// that Ctrl-Z does not suspend the wrapper; see [Job].
func NotifyForwarded(c chan<- os.Signal) {
	for _, sig := range []os.Signal{syscall.SIGINT, syscall.SIGTERM, syscall.SIGHUP, syscall.SIGQUIT, syscall.SIGUSR1,
		syscall.SIGUSR2, syscall.SIGWINCH} {
		if !signal.Ignored(sig) { // under nohup, the job must inherit that
			signal.Notify(c, sig)
		}
	}
	signal.Notify(make(chan os.Signal, 1), syscall.SIGTSTP)
}

// Job is a command that runs in its own process group, such as the command that dht lock runs while it holds a lock.
//
// The job gets the terminal only when it first tries to use it. Until then, Ctrl-C also reaches a script that has
// started this process, and a pager in the same pipeline can read the keyboard. A job cannot be suspended with Ctrl-Z.
type Job struct {
	Group
	Tree *Tree
	// Exited receives the exit status of the command, or 128 plus the number of the signal that killed it.
	Exited <-chan int

	cmd     *exec.Cmd
	tty     *os.File // the controlling terminal, or nil
	closed  chan struct{}
	running sync.WaitGroup

	hasHungUp bool // Forward has passed on the end of the terminal, so a further SIGHUP is a reload
}

// StartJob starts cmd. tree is from [NewTree], and cmd's environment has its marker. The caller must close the job.
//
// A process can run only one job at a time, and start no other child meanwhile, because waiting for the job may reap
// any child of the process.
func StartJob(cmd *exec.Cmd, tree *Tree) (*Job, error) {
	// An earlier job has made this process ignore SIGTTOU. A child inherits that, but not a handler.
	if signal.Ignored(syscall.SIGTTOU) {
		signal.Notify(make(chan os.Signal, 1), syscall.SIGTTOU)
		defer signal.Ignore(syscall.SIGTTOU)
	}

	// Open the terminal first. If it closed just after the start, its SIGHUP would otherwise be taken for a reload.
	tty, _ := os.Open("/dev/tty") // nil if there is none

	cmd.SysProcAttr = newProcessGroup()
	if err := cmd.Start(); err != nil {
		if tty != nil {
			_ = tty.Close()
		}
		return nil, err
	}

	exited := make(chan int, 1)
	tree.Group = Group(cmd.Process.Pid)
	j := &Job{Group: tree.Group, Tree: tree, Exited: exited, cmd: cmd, closed: make(chan struct{})}

	blocked := make(chan struct{}, 1)
	if tty != nil {
		j.tty = tty
		signal.Ignore(syscall.SIGTTOU) // or taking the terminal back would stop this process
		j.running.Go(func() { j.lendTerminal(blocked) })
	}

	j.running.Go(func() { exited <- j.wait(blocked) })
	return j, nil
}

// Forward passes on a signal that this process has received. One that asks a server to reload goes to the command
// alone, because it would kill the server's workers. SIGHUP may also mean that the terminal has closed, which concerns
// all.
func (j *Job) Forward(sig os.Signal) {
	isHangUp := sig == syscall.SIGHUP && !j.hasHungUp && j.hasLostTerminal()
	j.hasHungUp = j.hasHungUp || isHangUp

	if sig == syscall.SIGUSR1 || sig == syscall.SIGUSR2 || (sig == syscall.SIGHUP && !isHangUp) {
		_ = syscall.Kill(int(j.Group), sig.(syscall.Signal))
		return
	}
	j.Signal(sig)
}

// hasLostTerminal reports whether this process had a terminal when the job started, and has none now.
func (j *Job) hasLostTerminal() bool {
	if j.tty == nil {
		return false
	}
	_, err := j.foregroundGroup()
	return err != nil
}

// HasTerminal reports whether the job is in the foreground, so that Ctrl-C reaches it instead of this process. That
// lasts until Close, even if the command has exited.
func (j *Job) HasTerminal() bool {
	if j.tty == nil {
		return false
	}
	owner, err := j.foregroundGroup()
	return err == nil && owner == int(j.Group)
}

func (j *Job) foregroundGroup() (int, error) {
	return unix.IoctlGetInt(int(j.tty.Fd()), unix.TIOCGPGRP)
}

// wait returns the exit status of the command. It notifies blocked when the command stops for lack of the terminal.
func (j *Job) wait(blocked chan<- struct{}) int {
	// If this process adopts the job's orphans, which is what makes the tree complete, it has to reap them too. -1
	// waits for any child.
	awaited := int(j.Group)
	if j.Tree.Complete() {
		awaited = -1 // adopted orphans would remain as zombies
	}

	for {
		var status syscall.WaitStatus
		pid, err := syscall.Wait4(awaited, &status, syscall.WUNTRACED, nil)
		switch {
		case errors.Is(err, syscall.EINTR):
		case err != nil:
			return 1
		case pid != int(j.Group):
		case status.Exited():
			return status.ExitStatus()
		case status.Signaled():
			return 128 + int(status.Signal())
		case status.StopSignal() == syscall.SIGTSTP:
			// Undo Ctrl-Z. Otherwise dht lock would keep holding its lock for a command that does nothing.
			j.Signal(syscall.SIGCONT)
		case status.StopSignal() == syscall.SIGTTIN, status.StopSignal() == syscall.SIGTTOU:
			chans.Signal(blocked)
		}
	}
}

// foregroundPoll is how often a background process checks whether the shell has moved it to the foreground.
const foregroundPoll = 100 * time.Millisecond

// lendTerminal moves the job to the foreground whenever it is blocked and this process has the terminal.
func (j *Job) lendTerminal(blocked <-chan struct{}) {
	var retry <-chan time.Time
	for {
		select {
		case <-blocked:
		case <-retry:
		case <-j.closed:
			return
		}

		retry = nil
		if j.moveTerminal(syscall.Getpgrp(), int(j.Group)) {
			j.Signal(syscall.SIGCONT)
		} else {
			retry = time.After(foregroundPoll)
		}
	}
}

// moveTerminal passes the terminal from one process group to another, provided that the first group has it. It reports
// whether the second group has the terminal afterwards.
func (j *Job) moveTerminal(from, to int) bool {
	owner, err := j.foregroundGroup()
	if err != nil {
		return false
	}
	if owner == to {
		return true
	}
	return owner == from && unix.IoctlSetPointerInt(int(j.tty.Fd()), unix.TIOCSPGRP, to) == nil
}

// Close kills what is left of the group, waits for the command, and takes the terminal back.
func (j *Job) Close() {
	j.Signal(syscall.SIGKILL)
	close(j.closed)
	j.running.Wait()
	_ = j.cmd.Wait() // the process is already reaped; this releases the command's other resources

	if j.tty != nil {
		j.moveTerminal(int(j.Group), syscall.Getpgrp())
		_ = j.tty.Close()
	}
}
