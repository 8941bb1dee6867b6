package lockcmd

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"sync"
	"time"

	"dht/client/cli/internal/app"
	"dht/client/cli/internal/proc"
	"dht/events"
	"dht/events/uptime"
)

// supervisor runs a command for as long as a lock is certain to be held.
type supervisor struct {
	clock uptime.Clock
	ttl   time.Duration
	sent  time.Duration // when the last acknowledged write of the lock was sent
	job   *proc.Job
	guard *guard
}

// The last tenth of the TTL is a margin for scheduling delays and for differences between the nodes' expiry clocks.
func (s *supervisor) terminateAt() time.Duration { return s.sent + s.ttl/10*7 }
func (s *supervisor) killAt() time.Duration      { return s.sent + s.ttl/10*9 }

// supervise runs cmd under the lock l, which it renews, and returns the exit status. When it returns, no process of
// the command's group is running.
func supervise(ctx context.Context, l *lease, cmd *exec.Cmd) (status int, err error) {
	signals := make(chan os.Signal, 8)
	proc.NotifyForwarded(signals)
	defer signal.Stop(signals)
	s := &supervisor{clock: l.clock, ttl: l.ttl, sent: l.sent}
	if s.guard, err = startGuard(s.clock); err != nil {
		return 0, fmt.Errorf("start the process that guards the lock: %w", err)
	}
	defer s.guard.close()
	if ctx.Err() != nil {
		return 0, events.ErrInterrupted
	}
	if s.clock.Elapsed() >= s.terminateAt() {
		return 0, fmt.Errorf("%w: the lock was about to expire before the command could start: use a longer --ttl",
			events.ErrLate)
	}
	if s.job, err = proc.StartJob(cmd); err != nil {
		return 0, startError{cmd.Args[0], err}
	}
	defer s.job.Close()
	s.updateGuard()

	// An interrupt is passed on to the command, which needs the lock until it exits.
	ctx, cancel := context.WithCancel(context.WithoutCancel(ctx))
	renewals := make(chan renewal)
	var renewing sync.WaitGroup
	renewing.Go(func() { l.keepAlive(ctx, renewals) })
	status, err = s.wait(signals, renewals)
	cancel()
	s.guard.send(order{Group: s.job.Group, Terminate: forever, Kill: s.killAt()})
	s.job.Terminate()
	awaitExit(s.clock, s.job.Group, min(s.killAt(), s.clock.Elapsed()+s.ttl/5))
	renewing.Wait()
	return status, err
}

// updateGuard sends the deadlines to the guard. Its SIGTERM is due later than ours, so that the command gets only one.
func (s *supervisor) updateGuard() {
	s.guard.send(order{Group: s.job.Group, Terminate: s.terminateAt() + s.ttl/20, Kill: s.killAt()})
}

// wait returns when the command exits, or with an error when it must be stopped.
func (s *supervisor) wait(signals <-chan os.Signal, renewals <-chan renewal) (status int, _ error) {
	var failure error // of the latest renewal
	for exited := false; !exited; {
		sent := s.sent
		select {
		case status = <-s.job.Exited:
			exited = true
		case sig := <-signals:
			s.job.Signal(sig)
		case r := <-renewals:
			if sent, failure = r.sent, r.err; isConflict(failure) {
				return 0, lostError{failure}
			}
		case <-s.guard.exited:
			if s.clock.Elapsed() < s.terminateAt() {
				return 0, lostError{errors.New("the process that guards it has exited")}
			}
		case <-time.After(until(s.clock, s.terminateAt())):
		}
		// Check this first: if this process was suspended, the guard may be the reason why the command has exited.
		if s.clock.Elapsed() >= s.terminateAt() {
			return 0, lostError{notRenewedError{failure}}
		}
		if sent != s.sent {
			s.sent = sent
			s.updateGuard()
		}
	}
	return status, nil
}

// exitPoll is how often a terminated process group is checked for processes.
const exitPoll = 10 * time.Millisecond

// awaitExit waits for the processes of a group to exit, and kills those that are left at the deadline.
func awaitExit(clock uptime.Clock, group proc.Group, deadline time.Duration) {
	for !group.Empty() {
		if clock.Elapsed() >= deadline {
			group.Kill()
			return
		}
		time.Sleep(min(exitPoll, until(clock, deadline)))
	}
}

// lostError reports why the command was stopped.
type lostError struct{ cause error }

func (e lostError) Error() string { return "lost the lock and stopped the command: " + e.cause.Error() }
func (e lostError) Unwrap() error { return e.cause }

// notRenewedError reports that no renewal was acknowledged in time. It always has the code [events.ErrUnreachable].
type notRenewedError struct{ last error }

func (notRenewedError) Unwrap() error { return events.ErrUnreachable }

func (e notRenewedError) Error() string {
	if e.last == nil {
		return "it was not renewed in time"
	}
	return "it was not renewed in time: " + app.UserMessage(e.last)
}
