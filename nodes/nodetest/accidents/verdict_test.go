//go:build unix

package accidents_test

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"syscall"

	"dht/client"
	"dht/nodes/nodetest/needs"
)

// status is the output of dht status. Its first line is the verdict.
type status string

func (s status) verdict() string {
	line, _, _ := strings.Cut(string(s), "\n")
	return line
}

var (
	exceptionPattern = regexp.MustCompile(`, but not through (.*)\.`)
	wordPattern      = regexp.MustCompile(`\w+`)
)

func (s status) saysAvailable() bool { return strings.HasPrefix(s.verdict(), "All keys are available") }

// promisesKeysThrough reports whether the verdict says that all keys are available, and makes no exception for m.
func (s status) promisesKeysThrough(m *machine) bool {
	if exception := exceptionPattern.FindStringSubmatch(s.verdict()); exception != nil {
		return s.saysAvailable() && !slices.Contains(wordPattern.FindAllString(exception[1], -1), m.name)
	}
	return s.saysAvailable()
}

func (s status) promisesMargin() bool {
	return s.saysAvailable() && strings.Contains(s.verdict(), "stay so if any one node fails")
}

// command starts dht on the owner's laptop, with the admin's login and a connection to the node of via.
func (h *household) command(via *machine, args ...string) *process {
	h.t.Helper()
	flags := []string{"--config", "home/cluster.toml", "--tcp", via.addr()}
	if h.usesBus {
		flags = []string{"--config", "home/cluster.toml", "--server", via.busURL()}
	}
	return startProcess(h.t, h.laptop, via.port, slices.Concat(args, flags)...)
}

// startStatus starts dht status through the node of m. The returned function waits for its output.
func (h *household) startStatus(m *machine) func() status {
	p := h.command(m, "status", "--timeout", requestTimeout.String())
	return func() status {
		p.wait() // it exits with a failure if any node is down, whatever the verdict
		return status(p.output())
	}
}

func (h *household) status(m *machine) status { return h.startStatus(m)() }

// observe reads and dumps all keys through every node, and acts on the verdict of one. The nodes take turns.
func (h *household) observe() {
	h.t.Helper()
	nodes := h.reachable()
	if len(nodes) == 0 {
		return
	}

	// While a node is unreachable, status and the reads each wait for a timeout, so they run side by side.
	via := nodes[h.step%len(nodes)]
	awaitStatus := h.startStatus(via)
	_ = h.readAll() // nodes may refuse, unless the verdict promises otherwise
	_ = h.dumpAll()
	h.checkVerdict(via, awaitStatus())
}

// checkVerdict uses the keys through m, if s promises that they are available.
//
// One failed request does not refute a verdict: the cluster may have changed since, a failover takes seconds, and a
// busy machine causes timeouts. The verdict is wrong if status keeps repeating it while the requests keep failing.
func (h *household) checkVerdict(m *machine, s status) {
	h.t.Helper()
	needs.Eventually(h.t, func() error {
		if !s.promisesKeysThrough(m) {
			return nil
		}

		err := h.useKeys(m)
		if err == nil {
			h.verdictsKept++
			return nil
		}

		err = fmt.Errorf("%w\nalthough dht status says through %s:\n%s", err, m.name, s)
		s = h.status(m)
		return err
	})
}

// awaitGoodVerdict demands that status calls the keys of a healthy cluster available. Without this, a status that never
// promises anything would pass, and so would a change of its wording.
func (h *household) awaitGoodVerdict() {
	h.t.Helper()
	m := h.members()[0]
	needs.Eventually(h.t, func() error {
		s := h.status(m)
		if !s.promisesKeysThrough(m) || s.promisesMargin() != (h.oracle.copies() == 3) {
			return fmt.Errorf("all nodes serve with copies = %d, but dht status says:\n%s", h.oracle.copies(), s)
		}
		return nil
	})
}

// useKeys does through m what "All keys are available" promises: it reads every key, dumps them, and stores a new one.
func (h *household) useKeys(m *machine) error {
	h.t.Helper()
	if err := h.readThrough(m); err != nil {
		return err
	}
	if err := h.dumpThrough(m); err != nil {
		return err
	}

	h.newKeys++
	key := fmt.Sprint("new-", h.newKeys)
	return h.visit(m, func(ctx context.Context, c *client.Client) error {
		if _, err := c.Put(ctx, []byte(key), []byte("1")); err != nil {
			return fmt.Errorf("%s does not store %s: %w", m.name, key, err)
		}
		return nil
	})
}

// testMargin kills the node of victim, if status says that any one node may fail. The keys must then stay available
// through every other node that stores keys. Afterwards it starts the node again.
func (h *household) testMargin(victim *machine) {
	h.t.Helper()
	if !victim.isReachable() {
		return
	}
	s := h.status(victim)
	if !s.promisesMargin() {
		return
	}

	h.t.Logf("dht status says %q, so %s is killed", s.verdict(), victim.name)
	victim.stopNode(syscall.SIGKILL)
	needs.Eventually(h.t, func() error {
		var failures error
		for _, m := range h.reachable() {
			if m.index != leaf {
				failures = errors.Join(failures, h.useKeys(m))
			}
		}
		if failures != nil {
			return fmt.Errorf("%w\nalthough dht status said before %s was killed:\n%s", failures, victim.name, s)
		}
		return nil
	})
	h.marginsKept++

	h.start(victim, false)
}
