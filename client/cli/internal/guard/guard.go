// Package guard stops a command whose supervisor can no longer do so.
//
// The holder is the process that supervises the user's command: dht lock, or dht run --restart. The command must not
// outlive it, or its lock, but a holder that is killed or suspended cannot stop anything. So the holder starts a second
// process, the guard, and sends it deadlines through a pipe. The guard stops the command when a deadline passes or the
// pipe closes.
package guard

import (
	"context"
	"encoding/json"
	"io"
	"os"
	"os/exec"
	"os/signal"
	"runtime"
	"syscall"
	"time"

	"github.com/spf13/cobra"

	"dht/client/cli/internal/app"
	"dht/client/cli/internal/proc"
	"dht/client/internal/lease"
	"dht/events/util/uptime"
)

const guardCommand = "lock-guard"

// Order tells the guard when to stop the command, unless another order arrives first.
type Order struct {
	Tree proc.Tree // the command's processes
	// Terminate and Kill are the times for SIGTERM and SIGKILL. Terminate is [app.Forever] if the holder sends SIGTERM
	// itself. Otherwise the guard also sends it as soon as the holder is gone.
	Terminate, Kill time.Duration
	// Graceful selects a graceful stop for when the holder is gone; see graceful.go.
	Graceful bool
}

// Never is a time for an [Order] that is not reached.
const Never = app.Forever - 1

// Guard is the holder's end of the process that stops the command if the holder is killed or suspended.
type Guard struct {
	cmd    *exec.Cmd // nil on Windows, where the system kills the command with the holder
	orders io.WriteCloser
	exited chan struct{}
	// ready is a time on the holder's clock at which the guard's clock was already running. Send subtracts it from each
	// deadline, to get a time on the guard's clock. That time may be slightly early, but never late, and a delay in the
	// pipe cannot postpone it.
	ready time.Duration
}

// Start returns when the guard is running. The caller must close it.
func Start(clock uptime.Clock) (*Guard, error) {
	if runtime.GOOS == "windows" {
		return &Guard{}, nil
	}

	self, err := os.Executable()
	if err != nil {
		return nil, err
	}
	g := &Guard{cmd: exec.Command(self, guardCommand), exited: make(chan struct{})}
	g.cmd.Args[0] = "dht"
	proc.Detach(g.cmd)

	g.orders, err = g.cmd.StdinPipe()
	if err != nil {
		return nil, err
	}
	out, err := g.cmd.StdoutPipe()
	if err == nil {
		err = g.cmd.Start()
	}
	if err != nil {
		return nil, err
	}

	// The guard writes one byte once its clock is running.
	_, err = io.ReadFull(out, make([]byte, 1))
	g.ready = clock.Elapsed()
	go func() {
		defer close(g.exited)
		_ = g.cmd.Wait()
	}()

	if err != nil {
		g.Close()
		return nil, err
	}
	return g, nil
}

// Send passes an order with deadlines on the holder's clock. If that fails, the earlier deadlines stay in force.
func (g *Guard) Send(o Order) {
	if g.cmd == nil {
		return
	}
	if o.Terminate != app.Forever {
		o.Terminate -= g.ready
	}
	o.Kill -= g.ready
	if pipe, ok := g.orders.(*os.File); ok { // a stopped guard must not block the holder
		_ = pipe.SetWriteDeadline(time.Now().Add(lease.MaxTimer))
	}
	_ = json.NewEncoder(g.orders).Encode(o)
}

// Exited is closed when the guard has exited. On Windows it never is.
func (g *Guard) Exited() <-chan struct{} { return g.exited }

// Close ends the guard, and leaves the command running.
func (g *Guard) Close() {
	if g.cmd != nil {
		_ = g.cmd.Process.Kill()
		<-g.exited
	}
}

// Command returns the hidden command that a holder runs as its guard. It reads orders from stdin.
func Command(a *app.App) *cobra.Command {
	return &cobra.Command{
		Use:    guardCommand,
		Short:  "Run a helper process of dht lock or dht run",
		Hidden: true,
		Args:   cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			signal.Ignore(os.Interrupt, syscall.SIGTERM, syscall.SIGHUP) // a service manager signals every process
			clock := uptime.New()
			if _, err := a.Out.Write([]byte("\n")); err != nil {
				return err
			}

			ctx, cancel := context.WithCancel(context.WithoutCancel(cmd.Context()))
			orders := make(chan Order)
			go func() {
				defer close(orders)
				in := json.NewDecoder(app.CancelableReader(ctx, a.OpenStdin))
				for o := (Order{}); in.Decode(&o) == nil; o = (Order{}) {
					orders <- o
				}
			}()

			enforce(clock, orders)
			cancel()
			for range orders { // wait for the reader
			}
			return nil
		},
	}
}

// enforce stops the command when the latest order is due, or when orders is closed because the holder is gone.
func enforce(clock uptime.Clock, orders <-chan Order) {
	current, open := <-orders
	if !open {
		return
	}

	tree := current.Tree
	for open && clock.Elapsed() < min(current.Terminate, current.Kill) {
		var next Order
		select {
		case next, open = <-orders:
			if open {
				current = next
				tree.Update(next.Tree)
				// Record the command's current processes, so that they are still found after their parents have exited.
				tree.Track()
			}
		case <-time.After(Until(clock, min(current.Terminate, current.Kill))):
		}
	}

	if current.Graceful {
		tree.NoteParentDeath()
		stopGracefully(clock, &tree, Policy{TerminateAllAfter: TerminateAllAfter}, func() {})
		return
	}

	if current.Terminate != app.Forever { // otherwise the holder has sent SIGTERM
		tree.Terminate()
	}
	AwaitExit(clock, &tree, current.Kill)
}
