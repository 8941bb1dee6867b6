package monitorcmd

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"dht/client"
	"dht/client/cli/internal/app"
	"dht/client/cli/internal/proc"
	"dht/client/cli/internal/term"
	"dht/events"
	"dht/events/job"
	"dht/events/util/prose"
)

// Work returns the work command.
func Work(a *app.App) *cobra.Command {
	var command string
	var o client.WorkOptions
	var limit timeLimit
	cmd := &cobra.Command{
		Use:               "work PREFIX [--exec CMD]",
		SuggestFor:        []string{"queue", "take", "jobs"},
		Short:             "Run a command for each job of a queue, or count the jobs",
		Long:              workHelp,
		Example:           workExample,
		Args:              cobra.ExactArgs(1),
		ValidArgsFunction: app.CompleteFirst(a.CompleteKey),
		RunE: func(cmd *cobra.Command, args []string) error {
			given := cmd.Flags().Changed
			switch prefix := args[0]; {
			case !strings.HasSuffix(prefix, "/"):
				return app.Usagef("the prefix of a queue must end with a slash, as in mail/")
			case !given("exec") && (given("lease") || given("tries") || given("for")):
				return app.Usagef("--lease, --tries and --for need --exec")
			case !given("exec"):
				return countJobs(cmd.Context(), a, []byte(prefix))
			case o.Lease < time.Second || o.Lease > 24*time.Hour:
				return app.Usagef("--lease %v: use 1s to 24h", o.Lease)
			case o.Tries < 1:
				return app.Usagef("--tries %d: use 1 or more", o.Tries)
			}
			if err := checkExec(a, command); err != nil {
				return err
			}
			return limit.run(cmd, func(ctx context.Context) error { return work(ctx, a, []byte(args[0]), command, o) })
		},
	}

	limit.register(cmd)
	flags := cmd.Flags()
	flags.StringVar(&command, "exec", "", "run the shell command `CMD` for each job")
	flags.DurationVar(&o.Lease, "lease", client.DefaultLease, "make a dead worker's job due again after `DURATION`")
	flags.IntVar(&o.Tries, "tries", client.DefaultTries, "park a job as failed after `N` tries")
	return cmd
}

// work runs command for each job, until ctx is done.
func work(ctx context.Context, a *app.App, prefix []byte, command string, o client.WorkOptions) error {
	c, err := a.Client(ctx)
	if err != nil {
		return err
	}
	defer c.Close()

	// An outage repeats its error every second.
	const repeatAfter = time.Minute
	var warnedAt time.Time
	o.OnError = func(err error) {
		switch {
		case errors.As(err, new(*client.JobError)):
			a.Cautionf("%s", term.Visible(err.Error()))
		case time.Since(warnedAt) >= repeatAfter:
			warnedAt = time.Now()
			a.Cautionf("%s; the worker keeps trying", term.Visible(err.Error()))
		}
	}

	if err := proc.KillChildrenOnExit(); err != nil {
		return err
	}
	h := handler{app: a, client: c, command: command, isTethered: true}
	working := ctx
	return c.Work(ctx, prefix, o, func(ctx context.Context, j client.Job) ([]client.Entry, error) {
		defer context.AfterFunc(working, func() { a.Cautionf("stopping after the job %s", term.Legible(j.Key)) })()

		change := client.Change{Type: "job", Key: j.Key, Value: j.Value}
		err := h.execute(ctx, change, fmt.Sprint("DHT_TRIES=", j.Tries))
		if err != nil && ctx.Err() != nil {
			return nil, fmt.Errorf("the command was stopped: %w", context.Cause(ctx))
		}
		return nil, err
	})
}

// countJobs prints the state of a queue. It reads the keys, because no node follows a queue without workers.
func countJobs(ctx context.Context, a *app.App, prefix []byte) error {
	a.PrintsData()
	c, err := a.Client(ctx)
	if err != nil {
		return err
	}
	defer c.Close()

	now, err := c.Now(ctx)
	if err != nil {
		return err
	}
	q := events.QueueInfo{Prefix: string(prefix)}
	for item, err := range c.Dump(ctx, "", prefix) {
		if err != nil {
			return err
		}
		switch head, isJob := job.Parse(item.Value); {
		case isJob:
			q.CountJob(head.DueSince(item.Version, now), now)
		case head.IsParked:
			q.Failed++
		default:
			q.Ignored++
		}
	}

	if a.JSON {
		return a.PrintJSON(q)
	}
	line := fmt.Sprintf("%d due, %d leased or delayed, %d failed", q.Due, q.Later, q.Failed)
	if q.Due > 0 {
		line += fmt.Sprintf("; the oldest has been due for %v", q.OverdueFor())
	}
	if q.Ignored > 0 {
		line += "; " + prose.Count(q.Ignored, "key is not a job", "keys are not jobs") +
			`: a job begins with a JSON object such as {"due":0}`
	}
	_, err = fmt.Fprintln(a.Out, line)
	return err
}
