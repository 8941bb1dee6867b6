package benchcmd

import (
	"bufio"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"strings"
	"sync"

	"github.com/spf13/cobra"

	"dht/client"
	"dht/client/bench"
	"dht/client/cli/internal/app"
)

// The stores that the cluster is compared with run in separate processes, as nodes do. Each is a child running this
// program. It reads its task from stdin, prints one line when ready, and exits when stdin is closed, so that it cannot
// outlive its parent.

// childTask is the task of a child process. Exactly one field is set.
type childTask struct {
	Respond *bench.Responder `json:"respond,omitempty"`
	Serve   string           `json:"serve,omitempty"` // the store to run; the child prints its address
}

// Child returns the hidden command that dht bench runs in its child processes.
func Child(a *app.App) *cobra.Command {
	return &cobra.Command{
		Use:    "bench-child",
		Short:  "Run a helper process of dht bench",
		Hidden: true,
		Args:   cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) (err error) {
			// Ctrl-C reaches every process of the terminal. Ignore it, and let the parent decide when to stop.
			ctx, stop := context.WithCancel(context.WithoutCancel(cmd.Context()))
			defer stop()
			in := bufio.NewReader(app.CancelableReader(ctx, a.OpenStdin))
			line, err := in.ReadBytes('\n')
			var w childTask
			if err = errors.Join(err, json.Unmarshal(line, &w)); err != nil {
				return fmt.Errorf("read the task: %w", err)
			}

			// The end of stdin stops the task, and the end of the task stops the reading.
			var working sync.WaitGroup
			working.Go(func() {
				defer stop()
				err = runTask(ctx, a, w)
			})
			_, _ = io.Copy(io.Discard, in)
			stop()
			working.Wait()
			return err
		},
	}
}

func runTask(ctx context.Context, a *app.App, w childTask) error {
	ready := func(text string) error {
		_, err := fmt.Fprintln(a.Out, text)
		return err
	}
	if w.Respond == nil {
		return serveStore(ctx, w.Serve, ready)
	}

	credentials := append(app.Credentials(), app.ClientCertificate())
	conn, err := client.DialContext(ctx, client.Options{Servers: w.Respond.Servers, NATS: credentials})
	if err != nil {
		return err
	}
	defer conn.Close()
	return w.Respond.Serve(ctx, conn, func() error { return ready("ready") })
}

// startChild starts a child process, and returns the line that it prints when ready.
func startChild(a *app.App, w childTask) (readyLine string, stop func() error, err error) {
	task, err := json.Marshal(w)
	if err != nil {
		return "", nil, fmt.Errorf("encode the task: %w", err)
	}

	self, err := os.Executable()
	if err != nil {
		return "", nil, fmt.Errorf("find this program: %w", err)
	}

	cmd := exec.Command(self, "bench-child")
	var stderr strings.Builder
	cmd.Args[0] = "dht"
	cmd.Stderr = &stderr
	in, err := cmd.StdinPipe()
	if err != nil {
		return "", nil, fmt.Errorf("start a benchmark process: %w", err)
	}
	out, err := cmd.StdoutPipe()
	if err == nil {
		err = cmd.Start()
	}
	if err != nil {
		return "", nil, fmt.Errorf("start a benchmark process: %w", err)
	}

	stop = func() error {
		_ = in.Close() // fails if the process has already exited
		if err := cmd.Wait(); err != nil {
			return errors.New(strings.TrimSpace(strings.TrimPrefix(stderr.String(), "dht: ")))
		}
		return nil
	}

	if _, err = in.Write(append(task, '\n')); err == nil {
		readyLine, err = bufio.NewReader(out).ReadString('\n')
	}
	if err != nil {
		return "", nil, fmt.Errorf("start a benchmark process: %w", cmp.Or(stop(), err))
	}
	return strings.TrimSpace(readyLine), stop, nil
}
