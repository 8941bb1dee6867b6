//go:build unix

package chaos_test

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"
)

// household is four machines with three copies and a client, and what their owner knows about them.
type household struct {
	t       *testing.T
	began   time.Time
	nodes   []*device
	laptop  *device // the client
	spare   machine // not a member of the cluster
	ca      *device // has the CA key and the admin's login
	caToken string  // from the last dht recover
	moved   bool    // some address has changed
	clock   string  // see setClock
	age     time.Duration
	events  int
	website *website

	keys         map[string]string // as acknowledged
	passwords    []string          // of user0, user1 and so on
	removedUsers int               // how many of them, from the first, were removed
}

// device is a machine of a household.
type device struct {
	machine
	name          string
	node          *process // the last one; nil for a client
	drained, leaf bool
	blank         bool // it has no files
	lostKey       bool // it was reinstalled or revoked
}

func (d *device) isRunning() bool {
	select {
	case <-d.node.exited:
		return false
	default:
		return true
	}
}

func (d *device) powerOff() {
	_ = d.node.cmd.Process.Kill() // it may have exited
	<-d.node.exited
}

func newHousehold(t *testing.T, program string) *household {
	names := []string{"a", "b", "c", "d", "laptop"}
	root := filepath.Join(t.TempDir(), "Application Support") // printed commands must quote their paths
	machines := addMachinesIn(t, root, append(names, "spare")...)
	h := &household{t: t, began: time.Now(), clock: filepath.Join(root, "clock"), keys: map[string]string{}}
	setClock(t, h.clock, 0)
	var all []*device
	for _, name := range names {
		d := &device{machine: machines[name], name: name}
		d.env = []string{clockFile + "=" + h.clock, "PATH=" + filepath.Dir(program) + ":" + os.Getenv("PATH")}
		all = append(all, d)
	}
	h.nodes, h.ca, h.laptop = all[:4], all[0], all[4]
	h.spare = machines["spare"]
	h.must(h.ca, "dht init home a="+h.ca.Addr().String())
	h.ca.node = h.ca.start(t, "dht node")
	h.ca.node.await(readyPattern)
	h.addUser()
	h.must(h.laptop, "dht join "+h.ca.start(t, "dht invite --user laptop --role writer").token())
	for i, args := range []string{"b", "c --copies 3", "d"} {
		h.invite(h.nodes[i+1], "dht invite "+args)
	}
	h.recover(false)
	h.writeKeys()
	h.startWebsite()
	for _, d := range h.nodes {
		h.backUp(d)
	}
	return h
}

func (h *household) logf(format string, args ...any) {
	h.t.Helper()
	h.t.Logf("%3.0f s  %s", time.Since(h.began).Seconds(), fmt.Sprintf(format, args...))
}

// device returns the machine of the named node, or nil.
func (h *household) device(name string) *device {
	if i := slices.IndexFunc(h.nodes, func(d *device) bool { return d.name == name }); i >= 0 {
		return h.nodes[i]
	}
	return nil
}

func (h *household) members() []*device {
	return slices.DeleteFunc(slices.Clone(h.nodes), func(d *device) bool { return d.drained })
}

// listening returns the members other than except that are not leaves.
func (h *household) listening(except *device) []*device {
	return slices.DeleteFunc(h.members(), func(d *device) bool { return d.leaf || d == except })
}

// working returns the client and the members whose nodes are running.
func (h *household) working() []*device {
	return append(slices.DeleteFunc(h.members(), func(d *device) bool { return !d.isRunning() }), h.laptop)
}

// try runs a shell command, and returns its stdout. The error includes its stderr.
func (h *household) try(d *device, command string) (string, error) {
	ctx, cancel := context.WithTimeout(h.t.Context(), startTimeout)
	defer cancel()
	var stdout, stderr bytes.Buffer
	cmd := exec.CommandContext(ctx, "sh", "-c", command)
	cmd.Dir, cmd.Env, cmd.Stdout, cmd.Stderr, cmd.WaitDelay = d.dir, d.environ(), &stdout, &stderr, time.Minute
	if err := d.Do(cmd.Run); err != nil {
		return stdout.String(), fmt.Errorf("%s$ %.80s: %w: %s", d.name, command, err, &stderr)
	}
	return stdout.String(), nil
}

func (h *household) must(d *device, command string) string {
	h.t.Helper()
	out, err := h.try(d, command)
	if err != nil {
		h.fail(err)
	}
	return out
}

// fail ends the test, and logs what each machine reports.
func (h *household) fail(err error) {
	h.t.Helper()
	h.t.Error(err)
	for _, d := range append(h.members(), h.laptop) {
		out, _ := h.try(d, "{ dht status; dht doctor; } 2>&1")
		h.logf("%s at %s$ dht status; dht doctor\n%s", d.name, d.Addr(), out)
	}
	h.t.FailNow()
}

// invite runs an invite command on the machine with the CA key, and joins d with its token.
func (h *household) invite(d *device, command string) {
	h.t.Helper()
	if d.node != nil {
		d.node.stop()
	}
	invite := h.ca.start(h.t, command)
	d.node = d.start(h.t, "dht join "+invite.token())
	select {
	case <-invite.exited:
		invite.wait(true)
	case <-d.node.exited:
		h.fail(fmt.Errorf("%s$ dht join: %s", d.name, d.node.output()))
	case <-time.After(startTimeout):
		h.fail(fmt.Errorf("%s does not finish: %s", command, invite.output()))
	}
	d.drained, d.blank, d.lostKey = false, false, false
}

// writeKeys has every machine add a key and overwrite another, and deletes one.
func (h *household) writeKeys() {
	h.t.Helper()
	value := fmt.Sprint(h.events)
	for _, d := range h.working() {
		for _, key := range []string{"k/" + d.name, "k/" + d.name + value} {
			h.must(d, "dht put "+key+" "+value)
			h.keys[key] = value
		}
	}
	if h.events > 0 {
		key := fmt.Sprint("k/laptop", h.events-1)
		h.must(h.laptop, "dht delete "+key)
		delete(h.keys, key)
	}
}

// checkKeys checks that every working machine reads exactly the acknowledged keys.
func (h *household) checkKeys() {
	h.t.Helper()
	var want []string
	for key, value := range h.keys {
		want = append(want, key+"\t"+value+"\n")
	}
	slices.Sort(want)
	for _, d := range h.working() {
		if got := slices.Sorted(strings.Lines(h.must(d, "dht get --prefix k/"))); !slices.Equal(got, want) {
			h.fail(fmt.Errorf("%s reads %q, want %q", d.name, got, want))
		}
	}
}

// checkUsers checks that every machine admits the current users, and refuses the removed ones.
func (h *household) checkUsers() {
	h.t.Helper()
	err := onEach(h.working(), func(d *device) error {
		for i, password := range h.passwords {
			_, err := h.try(d, fmt.Sprintf("NATS_USER=user%d NATS_PASSWORD=%s dht get k/laptop", i, password))
			switch {
			case i >= h.removedUsers && err != nil:
				return err
			case i < h.removedUsers && (err == nil || !strings.Contains(err.Error(), "rejected the login")):
				return fmt.Errorf("%s does not reject the removed user%d: %v", d.name, i, err)
			}
		}
		return nil
	})
	if err != nil {
		h.fail(err)
	}
}

// onEach calls f for all devices concurrently.
func onEach(devices []*device, f func(*device) error) error {
	var g errgroup.Group
	for _, d := range devices {
		g.Go(func() error { return f(d) })
	}
	return g.Wait()
}
