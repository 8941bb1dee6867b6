// Command mirrors measures how many mirrors cope with one batch of writes, and how long unrelated puts take meanwhile.
// A mirror ([client.Mirror]) is a client's local copy of the keys with a prefix. The command starts a cluster of three
// nodes with three copies. Each node has its own process.
//
//	go build && go run ./.ci/bench/mirrors -clients 100 -bytes 1000
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"log"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"dht/client"
)

var (
	program = flag.String("dht", "./dht", "the program that runs the nodes")
	count   = flag.Int("mirrors", 1000, "number of mirrors")
	clients = flag.Int("clients", 1, "number of clients that share the mirrors")
	keys    = flag.Int("keys", 300, "number of keys in the batch")
	size    = flag.Int("bytes", 100, "size of each value")
	restart = flag.Bool("restart", false, "also measure the recovery from a restart of all nodes")
	limit   = flag.Duration("timeout", 2*time.Minute, "time limit of the whole run")
)

const busPort, routePort, tcpPort = 16910, 16920, 16930

func main() {
	flag.Parse()
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	defer stop()
	ctx, cancel := context.WithTimeout(ctx, *limit)
	defer cancel()
	dir, err := os.MkdirTemp("", "mirrors")
	if err == nil {
		err = errors.Join(run(ctx, dir), os.RemoveAll(dir))
	}
	if err != nil {
		log.Fatal(err)
	}
}

func run(ctx context.Context, dir string) error {
	stop, err := startNodes(ctx, dir)
	defer stop()
	if err != nil {
		return err
	}

	// The first client writes the batch, the second makes the unrelated puts, and the others hold the mirrors.
	conns := make([]*client.Client, *clients+2)
	for i := range conns {
		if conns[i], err = client.Connect(client.Options{Servers: []string{busURL(i % 3)}}); err != nil {
			return err
		}
		defer conns[i].Close()
	}
	mirrors := make([]*client.Mirror, *count)
	for i := range mirrors {
		if mirrors[i], err = conns[2+i%*clients].Mirror(ctx, []byte("m/")); err != nil {
			return err
		}
	}

	items := make([]client.Item, *keys)
	for i := range items {
		items[i] = client.Item{Key: fmt.Append(nil, "m/", i), Value: make([]byte, *size)}
	}
	var measuring sync.WaitGroup
	measuring.Go(func() { measure(ctx, "batch", conns[1], mirrors, items) })
	results := conns[0].PutMany(ctx, items)
	if i := slices.IndexFunc(results, func(r client.Each) bool { return r.Err != nil }); i >= 0 {
		return fmt.Errorf("write the batch: %w", results[i].Err)
	}
	measuring.Wait()

	if *restart {
		stop()
		stopAgain, err := startNodes(ctx, dir)
		defer stopAgain()
		if err != nil {
			return err
		}
		measure(ctx, "restart", conns[1], mirrors, items)
	}
	return ctx.Err()
}

func busURL(node int) string { return fmt.Sprint("nats://127.0.0.1:", busPort+node) }

// startNodes returns when all nodes accept writes. The caller must call stop even after an error.
func startNodes(ctx context.Context, dir string) (stop func(), err error) {
	ctx, cancel := context.WithCancel(ctx)
	var running sync.WaitGroup
	stop = func() { cancel(); running.Wait() }

	file, config := filepath.Join(dir, "cluster.toml"), []byte("name = 'mirrors'\nepoch = 1\ncopies = 3\n")
	for i := range 3 {
		config = fmt.Appendf(config, "[[node]]\nname = 'n%d'\nrule = 'otherwise'\nbus = '127.0.0.1:%d'\n"+
			"route = '127.0.0.1:%d'\ntcp = '127.0.0.1:%d'\n", i, busPort+i, routePort+i, tcpPort+i)
	}
	if err := os.WriteFile(file, config, 0o600); err != nil {
		return stop, err
	}

	command := func(args ...string) *exec.Cmd {
		cmd := exec.CommandContext(ctx, *program, append([]string{"-c", file}, args...)...)
		cmd.Env = append(os.Environ(), "XDG_DATA_HOME="+dir, "XDG_CONFIG_HOME="+dir)
		return cmd
	}

	for i := range 3 {
		running.Go(func() {
			if out, err := command("node", fmt.Sprint("n", i)).CombinedOutput(); ctx.Err() == nil {
				log.Printf("node %d: %v\n%s", i, err, out)
				cancel()
			}
		})
	}

	for command("put", "--level", "all", "ready", "yes").Run() != nil && ctx.Err() == nil {
		time.Sleep(100 * time.Millisecond)
	}
	return stop, ctx.Err()
}

// measure prints how long it takes until all mirrors have the items and are current. It goes on until they have stayed
// current for 4 s, because a mirror takes that long to notice a delay.
func measure(ctx context.Context, what string, c *client.Client, mirrors []*client.Mirror, items []client.Item) {
	start, settled, failed := time.Now(), time.Now(), 0
	var puts []time.Duration
	// found counts the items that each mirror has so far. settled is the last time at which any was still catching up.
	behind, found := map[int]bool{}, make([]int, len(mirrors))
	for more := true; more; more = ctx.Err() == nil && time.Since(settled) < 4*time.Second {
		time.Sleep(20 * time.Millisecond)
		sent := time.Now()
		if _, err := c.Put(ctx, []byte("unrelated"), []byte("x")); err != nil {
			failed++
		}
		puts = append(puts, time.Since(sent))

		for i, m := range mirrors {
			for ; found[i] < len(items); found[i]++ {
				if _, ok := m.Get(items[found[i]].Key); !ok {
					break
				}
				settled = time.Now()
			}
			if !m.Current() {
				behind[i], settled = true, time.Now()
			} else if found[i] < len(items) {
				settled = time.Now()
			}
		}
	}

	fmt.Printf("%s: took %.1f s; %d of %d mirrors fell behind; of %d unrelated puts %d failed, the slowest took %v\n",
		what, settled.Sub(start).Seconds(), len(behind), len(mirrors), len(puts), failed,
		slices.Max(puts).Round(time.Millisecond))
}
