//go:build unix

// Command failure measures how long requests pause when another machine fails, and prints a Markdown table.
//
// Three nodes keep three copies, as dht init sets them up. Two of them serve 14 Redis connections, which send about
// 100 requests a second. The third is killed, frozen or cut off. Each program, fault and size of values gets a cluster
// of its own, and all run side by side. It needs root on Linux.
//
//	go build && go run ./.ci/bench/failure ./dht /path/to/older/dht
package main

import (
	"context"
	"flag"
	"fmt"
	"log"
	"os"
	"os/signal"
	"regexp"
	"slices"
	"syscall"
	"time"

	"golang.org/x/sync/errgroup"
)

var (
	faultCount = flag.Int("faults", 10, "how often the third node of each cluster fails")
	rowPattern = flag.String("rows", "", "measure only the rows that match this `regexp`")
	downTime   = flag.Duration("down", 9*time.Second, "how long a fault lasts, which also limits a pause")
	logAbove   = flag.Duration("log", 0, "log the requests that fail or take longer than this")
)

// row is one kind of fault under one load.
type row struct {
	name      string
	fault     string
	longValue int // bytes of the value in one of 20 requests
}

var rows = []row{
	{"kill", "kill", shortValue},
	{"freeze", "freeze", shortValue},
	{"cut", "cut", shortValue},
	{"kill, 100 kB", "kill", 100_000},
	{"freeze, 100 kB", "freeze", 100_000},
	{"cut, 100 kB", "cut", 100_000},
}

func main() {
	log.SetFlags(0)
	flag.Parse()
	if flag.NArg() == 0 || *faultCount < 1 {
		log.Fatal("usage: failure [-faults N] [-rows REGEXP] [-down DURATION] [-log DURATION] DHT...")
	}
	if err := run(flag.Args()); err != nil {
		log.Fatal(err)
	}
}

func run(programs []string) error {
	selected, err := regexp.Compile(*rowPattern)
	if err != nil {
		return err
	}
	rows := slices.DeleteFunc(rows, func(r row) bool { return !selected.MatchString(r.name) })

	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	group, ctx := errgroup.WithContext(ctx)
	lines := make([]string, len(rows)*len(programs))
	for i := range lines {
		r, program := rows[i/len(programs)], programs[i%len(programs)]
		group.Go(func() error {
			faults, err := measure(ctx, program, r)
			if err != nil {
				return fmt.Errorf("%s, %s: %w", r.name, program, err)
			}

			lines[i] = fmt.Sprintf("| %s | %s | %s |", r.name, program, summarize(faults))
			return nil
		})
		sleep(ctx, time.Second) // without this, all clusters would start, and later fail, at the same moment
	}
	if err := group.Wait(); err != nil {
		return err
	}

	fmt.Println("| fault | program | median pause | longest pause | failed requests per fault | unnoticed |")
	fmt.Println("|---|---|--:|--:|--:|--:|")
	for _, line := range lines {
		fmt.Println(line)
	}
	return nil
}

// effect is what the clients have observed during one fault.
type effect struct {
	pause  time.Duration // the longest request
	failed int
}

// summarize returns the figures of a row. A fault is unnoticed if it has caused no error, and no pause over 0.5 s.
func summarize(faults []effect) string {
	var pauses []time.Duration
	var failed, unnoticed int
	for _, f := range faults {
		pauses = append(pauses, f.pause)
		failed += f.failed
		if f.failed == 0 && f.pause <= 500*time.Millisecond {
			unnoticed++
		}
	}

	slices.Sort(pauses)
	return fmt.Sprintf("%.1f s | %.1f s | %.1f | %d of %d", pauses[len(pauses)/2].Seconds(), slices.Max(pauses).Seconds(),
		float64(failed)/float64(len(faults)), unnoticed, len(faults))
}

func sleep(ctx context.Context, d time.Duration) {
	select {
	case <-time.After(d):
	case <-ctx.Done():
	}
}
