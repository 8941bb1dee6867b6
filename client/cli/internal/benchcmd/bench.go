// Package benchcmd implements dht bench, which measures a cluster and compares it with other stores.
package benchcmd

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"dht/client"
	"dht/client/bench"
	"dht/client/cli/internal/app"
	"dht/events"
)

// benchmark holds the flags of dht bench.
type benchmark struct {
	bench.Load
	ops         []bench.Op
	bytes, keys int
	keep, raw   bool
	against     []string
	route       string
	chart       string
	rounds      int
}

// Bench returns the bench command.
func Bench(a *app.App) *cobra.Command {
	b := benchmark{Load: bench.Load{Callers: 64, Duration: 3 * time.Second}, bytes: 100, keys: 10_000, rounds: 1}
	cmd := &cobra.Command{
		Use:   "bench [put|get|mixed]…",
		Short: "Measure how many requests the cluster answers, and how fast",
		Long: "Put and get keys for a while, as many callers of one client, and say how many requests were answered\n" +
			"a second, and how long they took. mixed is as many puts as gets. The keys begin with " + bench.Prefix + "\n" +
			"and are put before anything is measured. In the end they are deleted, unless --keep is given.\n\n" +
			"Each caller asks again as soon as he has an answer. With --rate requests begin by a schedule instead,\n" +
			"and count from when they were due: if the cluster stands still for a moment, all those that were due\n" +
			"then are late, as they are for users.\n\n" +
			"--raw and --against measure others by the same load, in processes of their own that end with this one.\n" +
			"--raw sends messages like the cluster's to processes that do nothing but answer.",
		Example: "  dht bench\n  dht bench get --callers 1 --duration 10s\n  dht bench put --rate 1000\n" +
			"  dht bench --rounds 5 --raw --against jetstream\n" +
			"  dht bench mixed --count 100000 --bytes 1000 --json",
		ValidArgs: []cobra.Completion{string(bench.Put), string(bench.Get), string(bench.Mixed)},
		Args:      cobra.OnlyValidArgs,
		PreRunE: func(cmd *cobra.Command, args []string) error {
			if len(args) == 0 {
				b.ops = []bench.Op{bench.Put, bench.Get}
			}
			for _, arg := range args {
				b.ops = append(b.ops, bench.Op(arg))
			}
			if b.raw && a.TCP != "" {
				return fmt.Errorf("%w--raw measures the bus, not --tcp", app.ErrUsage)
			}
			err := b.check()
			a.Bulk = true
			if b.route != "auto" {
				a.Route = client.Route(b.route)
			}
			if err == nil {
				err = a.CheckChart(b.chart)
			}
			if b.Count > 0 && !cmd.Flags().Changed("duration") {
				b.Duration = 0
			}
			return err
		},
		RunE: func(cmd *cobra.Command, _ []string) error { return runBench(cmd.Context(), a, b) },
	}
	b.register(cmd)
	cmd.Flags().BoolVar(&a.Unshared, "unshared", false, "callers share no messages")
	return cmd
}

func (b *benchmark) register(cmd *cobra.Command) {
	f := cmd.Flags()
	f.IntVar(&b.Callers, "callers", b.Callers, "how many ask at the same time")
	f.IntVar(&b.bytes, "bytes", b.bytes, "of each value")
	f.IntVar(&b.keys, "keys", b.keys, "how many there are")
	f.DurationVar(&b.Duration, "duration", b.Duration, "of each measurement")
	f.IntVar(&b.Count, "count", 0, "requests of each measurement, however long they take")
	f.Float64Var(&b.Rate, "rate", 0, "requests that are due each second; without it callers ask again at once")
	f.IntVar(&b.rounds, "rounds", b.rounds, "measure all in turn so often, and print medians")
	f.BoolVar(&b.raw, "raw", false, "measure also how fast the bus is, with processes that do nothing but answer")
	f.StringSliceVar(&b.against, "against", nil,
		"measure another `STORE` in the same rounds: jetstream, redis, redis://HOST:PORT;\n"+
			"bucket, which is JetStream's on the cluster's own NATS servers;\n"+
			"or this cluster, asked in another way: broadcast, addressed, unshared")
	f.StringVar(&b.route, "route", "auto",
		"`ROUTE` of requests: broadcast (to every node), addressed (to the owners), auto")
	f.StringVar(&b.chart, "svg", "", "draw how long requests take into `FILE`; - prints it instead of the table")
	_ = cmd.MarkFlagFilename("svg", "svg")
	f.BoolVar(&b.keep, "keep", false, "leave the keys there; dht delete --prefix "+bench.Prefix+" deletes them")
}

func (b *benchmark) check() error {
	switch {
	case b.Callers < 1 || b.keys < 1 || b.rounds < 1:
		return fmt.Errorf("%w--callers %d --keys %d --rounds %d: at least one of each", app.ErrUsage,
			b.Callers, b.keys, b.rounds)
	case b.bytes < 0 || b.Count < 0 || b.Rate < 0 || b.Duration <= 0:
		return fmt.Errorf("%w--bytes %d --count %d --rate %v --duration %v: none can be less than nothing", app.ErrUsage,
			b.bytes, b.Count, b.Rate, b.Duration)
	}
	if b.route != "auto" && b.route != broadcast && b.route != addressed {
		return fmt.Errorf("%w--route %s: it is broadcast, addressed or auto", app.ErrUsage, b.route)
	}
	for _, name := range b.against {
		if err := checkStore(name); err != nil {
			return err
		}
	}
	return nil
}

// series holds all rounds of one operation on one target.
type series struct {
	op bench.Op
	target
	rounds []bench.Measured
}

// runBench fills the targets with keys, measures them, and deletes the keys, even after an interrupt.
func runBench(ctx context.Context, a *app.App, b benchmark) (err error) {
	keys := bench.NewKeys(b.keys, b.bytes)
	contenders, err := startTargets(ctx, a, b, keys)
	defer func() { err = app.OneLine(errors.Join(err, closeAll(contenders))) }()
	if err != nil {
		return err
	}
	var list []series
	for _, op := range b.ops {
		for _, c := range contenders {
			list = append(list, series{op: op, target: c})
		}
	}
	if !b.keep {
		defer func() {
			if !errors.Is(err, events.ErrRefused) { // without write permission nothing was stored
				err = errors.Join(err, deleteBenchKeys(context.WithoutCancel(ctx), a, contenders, keys, b.keys))
			}
		}()
	}
	err = forEachTarget(a, contenders, "put", b.keys, func(c target, step func()) error {
		return keys.Fill(ctx, c.store, step)
	})
	if err == nil {
		err = measure(ctx, a, keys, b, list)
	}
	if err != nil {
		return err
	}
	return showBench(a, b, list)
}

// deleteBenchKeys deletes the keys from the targets that outlive the benchmark.
func deleteBenchKeys(ctx context.Context, a *app.App, list []target, keys *bench.Keys, count int) error {
	err := forEachTarget(a, list, "delete", count, func(c target, step func()) error {
		if c.ephemeral {
			return nil
		}
		return keys.Delete(ctx, c.store, step)
	})
	if err != nil {
		return fmt.Errorf("some keys are left, which dht delete --prefix %s deletes: %w", bench.Prefix, err)
	}
	return nil
}

// forEachTarget calls do for each target in turn, with a progress bar over the keys.
func forEachTarget(a *app.App, list []target, what string, keys int, do func(c target, step func()) error) error {
	for _, c := range list {
		step, end := a.Progress(keys, c.name+": "+what+" keys")
		err := do(c, step)
		end()
		if err != nil {
			return err
		}
	}
	return nil
}

// measure interleaves the measurements in each round, so that background load affects them all equally.
func measure(ctx context.Context, a *app.App, keys *bench.Keys, b benchmark, list []series) error {
	for round := range b.rounds {
		for i := range list {
			s := &list[i]
			show, clear := benchProgress(a, fmt.Sprintf("%s %s, round %d of %d", s.name, s.op, round+1, b.rounds))
			s.rounds = append(s.rounds, b.Run(ctx, keys.Do(s.store, s.op), show))
			clear()
			if ctx.Err() != nil {
				return events.ErrInterrupted
			}
		}
	}
	return nil
}

// benchProgress shows the number of completed requests if stderr is a terminal.
func benchProgress(a *app.App, what string) (show func(done int), clear func()) {
	if !a.Err.Live() {
		return nil, func() {}
	}
	line := a.StatusLine()
	return func(done int) { line(fmt.Sprintf("%s: %s", what, app.Plural(done, "request"))) }, func() { line("") }
}
