// Command delivery compares the jobs and logs of dht with JetStream's streams, on three servers each. It measures the
// servers' processor time, and at last kills the one that leads the queue. The script ../../peers starts them.
//
//	delivery [flags] CLUSTER_FILE JETSTREAM_PORT PID...
//
// The first three processes are dht's nodes, and the others JetStream's servers, which listen on consecutive ports.
package main

import (
	"context"
	"flag"
	"fmt"
	"log"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"
)

var (
	rounds   = flag.Int("rounds", 5, "number of rounds")
	duration = flag.Duration("duration", 2*time.Second, "length of each measurement")
)

// system is dht or JetStream, as a client sees it.
type system interface {
	// connect replaces the connection by one to the server with that index.
	connect(server int) error
	// job enqueues a job, takes one, and finishes that together with a write of key.
	job(ctx context.Context, key string) error
	// entry appends to the log, and writes key.
	entry(ctx context.Context, key string) error
	// follow reads the new entries of the log until ctx is done.
	follow(ctx context.Context) error
	// leader returns the index of the server that hands out the jobs.
	leader(ctx context.Context) (int, error)
}

// contender is a system with the processes of its servers.
type contender struct {
	system
	pids []int
}

var payload = strings.Repeat("x", 100)

// timeout is that of a request. It is short, so that it does not dominate the pause after a kill.
const timeout = time.Second

func main() {
	flag.Parse()
	if err := run(context.Background(), flag.Args()); err != nil {
		log.Fatal(err)
	}
}

func run(ctx context.Context, args []string) error {
	if len(args) != 8 {
		return fmt.Errorf("got %d arguments, want a cluster file, a port and six process IDs", len(args))
	}
	var numbers []int
	for _, arg := range args[1:] {
		n, err := strconv.Atoi(arg)
		if err != nil {
			return err
		}
		numbers = append(numbers, n)
	}

	ours := contender{&dht{file: args[0]}, numbers[1:4]}
	theirs := contender{&jetStream{file: args[0], port: numbers[0]}, numbers[4:]}
	for _, c := range []contender{ours, theirs} {
		if err := c.connect(0); err != nil {
			return err
		}
	}

	fmt.Printf("Processor time of three servers, median of %d rounds:\n", *rounds)
	for _, workload := range []string{"job", "log entry"} {
		for _, workers := range []int{8, 32} {
			if err := compare(ctx, workload, workers, ours, theirs); err != nil {
				return err
			}
		}
	}

	ourPause, err := ours.pauseAfterKill(ctx)
	if err != nil {
		return err
	}
	theirPause, err := theirs.pauseAfterKill(ctx)
	if err != nil {
		return err
	}
	fmt.Printf("longest pause after a kill: dht %.2f s, JetStream %.2f s, ratio %.2f\n", ourPause.Seconds(),
		theirPause.Seconds(), ourPause.Seconds()/theirPause.Seconds())
	return nil
}

// compare measures both contenders in turn, and prints a line.
func compare(ctx context.Context, workload string, workers int, contenders ...contender) error {
	var costs, rates [2][]float64
	for range *rounds {
		for i, c := range contenders {
			cost, rate, err := c.measure(ctx, workload, workers)
			if err != nil {
				return fmt.Errorf("%s: %w", workload, err)
			}
			costs[i] = append(costs[i], cost)
			rates[i] = append(rates[i], rate)
		}
	}

	median := func(all []float64) float64 { return slices.Sorted(slices.Values(all))[len(all)/2] }
	fmt.Printf("%-9s %2d workers: dht %4.0f µs at %4.0f/s, JetStream %4.0f µs at %4.0f/s, ratio %.2f\n", workload,
		workers, median(costs[0]), median(rates[0]), median(costs[1]), median(rates[1]), median(costs[0])/median(costs[1]))
	return nil
}

// measure returns the microseconds of processor time for each operation, and the operations per second.
func (c contender) measure(ctx context.Context, workload string, workers int) (cost, rate float64, err error) {
	running, fail := context.WithCancelCause(ctx)
	var reader sync.WaitGroup
	defer reader.Wait()
	defer fail(nil)

	do := c.job
	if workload != "job" {
		do = c.entry
		reader.Go(func() { fail(c.follow(running)) })
	}

	before, err := c.processorTime()
	if err != nil {
		return 0, 0, err
	}
	var done atomic.Int64
	repeat(workers, *duration, func(key string) {
		if err := do(ctx, key); err != nil {
			fail(err)
		}
		done.Add(1)
	})
	if err := context.Cause(running); err != nil {
		return 0, 0, err
	}

	after, err := c.processorTime()
	n := float64(done.Load())
	return float64((after - before).Microseconds()) / n, n / duration.Seconds(), err
}

// keys numbers the keys, so that each is new.
var keys atomic.Int64

// repeat calls do on several goroutines for some time.
func repeat(workers int, length time.Duration, do func(key string)) {
	end := time.Now().Add(length)
	var running sync.WaitGroup
	for range workers {
		running.Go(func() {
			for time.Now().Before(end) {
				do(fmt.Sprint("k", keys.Add(1)))
			}
		})
	}
	running.Wait()
}

// processorTime returns the user and system time of the servers. It works on Linux only.
func (c contender) processorTime() (sum time.Duration, err error) {
	const tick = 10 * time.Millisecond
	for _, pid := range c.pids {
		stat, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
		if err != nil {
			return 0, err
		}
		for _, field := range strings.Fields(string(stat))[13:15] {
			ticks, _ := strconv.Atoi(field) // the kernel has written it
			sum += time.Duration(ticks) * tick
		}
	}
	return sum, nil
}

// pauseAfterKill kills the leader beside eight workers on another server, and returns the longest time in which none
// has finished a job.
func (c contender) pauseAfterKill(ctx context.Context) (longest time.Duration, err error) {
	leader, err := c.leader(ctx)
	if err != nil {
		return 0, err
	}
	if err := c.connect((leader + 1) % len(c.pids)); err != nil {
		return 0, err
	}
	kill := time.AfterFunc(time.Second, func() { _ = syscall.Kill(c.pids[leader], syscall.SIGKILL) })
	defer kill.Stop()

	var mu sync.Mutex
	last := time.Now()
	repeat(8, 15*time.Second, func(key string) {
		if c.job(ctx, key) != nil {
			time.Sleep(10 * time.Millisecond)
			return
		}
		mu.Lock()
		defer mu.Unlock()
		longest = max(longest, time.Since(last))
		last = time.Now()
	})
	return max(longest, time.Since(last)), nil
}
