package keycmd

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/google/uuid"

	"dht/client"
	"dht/client/cli/internal/app"
	"dht/client/cli/internal/guard"
	"dht/client/cli/internal/proc"
	"dht/events"
	"dht/events/util/prose"
	"dht/events/util/uptime"
)

// stopGrace is how long a program has between SIGTERM and SIGKILL.
const stopGrace = 10 * time.Second

// runRestarting runs argv with the keys as its variables, and restarts it when they change.
func (r *runner) runRestarting(ctx context.Context, a *app.App, argv []string) error {
	// A signal cancels ctx, but the program may take SIGHUP for a reload. So ctx ends only the start.
	following, stopFollowing := context.WithCancel(context.WithoutCancel(ctx))
	defer stopFollowing()
	endStart := context.AfterFunc(ctx, stopFollowing)

	var w *prefixWatch
	var variables []client.Item
	err := a.WaitForCluster(ctx, r.wait, func() (err error) {
		if w, err = r.watch(following, a); err != nil {
			return err
		}
		if variables, err = r.read(ctx, w.client); err != nil {
			w.close()
		}
		return err
	})
	if err != nil {
		return fmt.Errorf("%s was not started: %w", argv[0], err)
	}

	f := &follower{runner: r, app: a, program: argv[0], updates: make(chan []client.Item, 1)}
	var background sync.WaitGroup
	background.Go(func() { f.run(following, w) })
	defer background.Wait()
	defer stopFollowing()

	s := &restarter{app: a, argv: argv, override: r.override, clock: uptime.New(), signals: make(chan os.Signal, 8)}
	proc.NotifyForwarded(s.signals)
	defer signal.Stop(s.signals)
	s.exits = notifyExit()
	defer signal.Stop(s.exits)
	if !endStart() {
		return events.ErrInterrupted
	}

	status, err := s.run(variables, f.updates)
	if err == nil && status != 0 {
		return app.Reported(app.ExitError(status))
	}
	return err
}

// restarter runs one instance of a program at a time. An instance is the program and its descendants. A [guard.Guard]
// stops it if this process is killed.
type restarter struct {
	app      *app.App
	argv     []string
	override bool
	clock    uptime.Clock
	signals  chan os.Signal // to pass on to the program
	exits    chan os.Signal // keeps a signal to exit, even if others fill signals during a stop

	guard       *guard.Guard
	job         *proc.Job
	env         []string // of the job
	interrupted bool     // a signal has asked the program to exit
}

// run starts the program, restarts it for each update that changes its environment, and returns its exit status.
func (s *restarter) run(variables []client.Item, updates <-chan []client.Item) (status int, err error) {
	s.guard, err = guard.Start(s.clock)
	if err != nil {
		return 0, fmt.Errorf("start the process that guards %s: %w", s.argv[0], err)
	}
	defer s.guard.Close()

	for restarts := 0; ; restarts++ {
		if s.isInterrupted() {
			return 0, events.ErrInterrupted
		}
		if err := s.start(variables); err != nil {
			return 0, err
		}

		var exited bool
		variables, status, exited = s.wait(updates)
		// A program that exits by itself may have started a daemon on purpose. A status above 128 means that a
		// signal has killed it.
		if exited && !s.interrupted && status <= 128 {
			s.job.Tree.SpareDaemons()
		}
		s.stop(exited)
		if exited && status != 0 && restarts > 0 && !s.interrupted {
			s.app.Warnf("%s has exited with status %d since its variables changed, and is not started again",
				s.argv[0], status)
		}
		if exited {
			return status, nil
		}

		select {
		case variables = <-updates: // they have changed again during the stop
		default:
		}
	}
}

// start starts an instance. If that fails with new variables, it uses the previous ones.
func (s *restarter) start(variables []client.Item) error {
	env, ignored := addToEnvironment(os.Environ(), variables, s.override)
	noteIgnored(s.app, ignored)
	err := s.startWith(env)
	if err != nil && s.env != nil && s.startWith(s.env) == nil {
		s.app.Warnf("%s runs with its previous variables: %s", s.argv[0], app.UserMessage(err))
		return nil
	}
	return err
}

func (s *restarter) startWith(env []string) (err error) {
	// The variable is unique to this instance, so it identifies the descendants that have lost their parent.
	marker := "DHT_RUN_ID=" + uuid.NewString()
	cmd := exec.Command(s.argv[0], s.argv[1:]...)
	cmd.Env = append(slices.Clip(env), marker)
	cmd.Stdin = s.app.In
	cmd.Stdout = s.app.Out.Output()
	cmd.Stderr = s.app.Err.Output()

	s.job, err = proc.StartJob(cmd, marker)
	if err != nil {
		return startError(s.argv[0], err)
	}
	s.env = env
	s.guard.Send(guard.Order{Tree: *s.job.Tree, Terminate: guard.Never, Kill: guard.Never, Grace: stopGrace})
	return nil
}

// wait returns the exit status when the program exits, or else the first update that changes its environment.
func (s *restarter) wait(updates <-chan []client.Item) (variables []client.Item, status int, exited bool) {
	for {
		select {
		case status = <-s.job.Exited:
			return nil, status, true
		case sig := <-s.signals:
			// Record the descendants, so that they are still found after their parents have exited.
			s.job.Tree.Track()
			s.interrupted = s.interrupted || asksToExit(sig)
			s.job.Signal(sig)
		case variables = <-updates:
			env, _ := addToEnvironment(os.Environ(), variables, s.override)
			hasExited := len(s.job.Exited) > 0
			if names := changedNames(s.env, env); len(names) > 0 && !s.interrupted && !hasExited {
				s.app.Cautionf("restarting %s for %s", s.argv[0], prose.List(names))
				return variables, 0, false
			} else if len(names) > 0 && !hasExited {
				s.app.Warnf("%s keeps running with its variables, because it was asked to exit", s.argv[0])
			}
		}
	}
}

// exitSignals always ask a program to exit. SIGHUP also asks a daemon to reload.
var exitSignals = []os.Signal{os.Interrupt, syscall.SIGTERM, syscall.SIGQUIT}

func asksToExit(sig os.Signal) bool { return slices.Contains(exitSignals, sig) }

// notifyExit returns a channel that receives the first of exitSignals.
func notifyExit() chan os.Signal {
	c := make(chan os.Signal, 1)
	for _, sig := range exitSignals {
		if !signal.Ignored(sig) { // the program must inherit that
			signal.Notify(c, sig)
		}
	}
	return c
}

// isInterrupted reports whether a signal has asked to exit. It takes the signals that have arrived while no program
// could get them. SIGHUP then counts too, because the terminal may be gone.
func (s *restarter) isInterrupted() bool {
	for len(s.signals) > 0 {
		sig := <-s.signals
		s.interrupted = s.interrupted || asksToExit(sig) || sig == syscall.SIGHUP
	}
	return s.interrupted || len(s.exits) > 0
}

// stop stops what is left of the instance. Unless it is the last, it waits for the processes that cannot be killed,
// such as those of another user, or until a signal asks to exit.
func (s *restarter) stop(isLast bool) {
	tree := s.job.Tree
	killAt := s.clock.Elapsed() + stopGrace
	s.guard.Send(guard.Order{Tree: *tree, Terminate: app.Forever, Kill: guard.Never, Grace: stopGrace})
	tree.Terminate()

	survivors := guard.AwaitExit(s.clock, tree, killAt)
	if len(survivors) > 0 {
		s.app.Warnf("cannot stop %s; %s is not started again before that", guard.DescribeProcesses(survivors), s.argv[0])
	}
	for len(survivors) > 0 && !isLast && !s.isInterrupted() {
		survivors = guard.AwaitExit(s.clock, tree, s.clock.Elapsed()+time.Second)
	}

	// Close waits for the program, which may be among the survivors.
	if len(survivors) == 0 || isLast {
		s.job.Close()
	}
}

// changedNames returns the sorted names of the variables that differ between two environments.
func changedNames(before, after []string) (names []string) {
	count := map[string]int{}
	for _, variable := range before {
		count[variable]--
	}
	for _, variable := range after {
		count[variable]++
	}

	for variable, n := range count {
		if name, _, _ := strings.Cut(variable, "="); n != 0 {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}
