//go:build unix

package chaos_test

import (
	"fmt"
	"os"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"

	"dht/nodes/nodetest/hosts"
	"dht/nodes/nodetest/needs"
)

// isListening reports whether d is a member that stores keys.
func isListening(_ *household, d *device) bool { return !d.drained && !d.leaf }

// hangDisk blocks every sync of a machine's node for a while.
func (h *household) hangDisk(d *device) {
	needs.Programs(h.t, "strace")
	const syncs = "fsync,fdatasync"
	stall := d.start(h.t, fmt.Sprintf("strace -f -o /dev/null -e trace=%s -e inject=%[1]s:delay_enter=600s -p %d",
		syncs, d.node.cmd.Process.Pid))
	defer func() { _ = stall.cmd.Process.Kill() }()
	stall.await("attached")

	observer := h.listening(d)[0]
	observer.start(h.t, "dht scatter --count 30") // only a write shows that the disk hangs
	status := h.awaitStatus(observer, d.name+" is not ready: .*its disk")
	if out, err := h.try(observer, "dht doctor"); err == nil || !strings.Contains(out, "its disk") {
		h.fail(fmt.Errorf("doctor does not report the disk of %s: %s", d.name, out))
	}
	d.node.await("the disk hangs")
	if got := h.readiness(d, "/readyz"); got != "503" {
		h.fail(fmt.Errorf("/readyz of %s is %s while its disk hangs", d.name, got))
	}
	for _, through := range h.listening(nil) {
		h.checkWritable(through)
	}
	h.checkSurvival(status, h.listening(d))
}

// cutLink separates a machine from one other for a while.
func (h *household) cutLink(d *device) {
	others := h.listening(d)
	peer, observer := others[0], others[1]
	d.Set(hosts.Link{Side: 1})
	defer d.Set(hosts.Link{})
	peer.Set(hosts.Link{Side: 2})
	defer peer.Set(hosts.Link{})

	h.awaitStatus(observer, d.name+" is cut off from "+peer.name)
	status := h.awaitStatus(observer, peer.name+" is cut off from "+d.name)
	h.checkSurvival(status, h.listening(nil))
}

// awaitStatus waits until the output of dht status on d matches pattern, and returns it.
func (h *household) awaitStatus(d *device, pattern string) (status string) {
	h.t.Helper()
	want := regexp.MustCompile(pattern)
	if !needs.Poll(startTimeout, func() bool {
		status, _ = h.try(d, "dht status")
		return want.MatchString(status)
	}) {
		h.fail(fmt.Errorf("status on %s does not report %q", d.name, pattern))
	}
	return status
}

var survivalPattern = regexp.MustCompile(`All keys are available(?:\. If|, and stay so if) (.*?) fails?[.,]`)

// checkSurvival stops the last of the candidates that status allows to fail, if there is one, and checks that the
// others can still write.
func (h *household) checkSurvival(status string, candidates []*device) {
	h.t.Helper()
	sentence := survivalPattern.FindStringSubmatch(status)
	if sentence == nil {
		h.fail(fmt.Errorf("status does not say which nodes may fail: %s", status))
	}
	needed := strings.Fields(strings.ReplaceAll(sentence[1], ",", " "))
	for _, d := range slices.Backward(candidates) {
		if slices.Contains(needed, d.name) {
			continue
		}
		h.logf("%q: stopping %s", sentence[0], d.name)
		h.whileOff(func() {
			for _, other := range h.listening(d) {
				h.checkWritable(other)
			}
		}, d)
		return
	}
}

// checkWritable writes enough keys through d to involve every owner.
func (h *household) checkWritable(d *device) {
	h.t.Helper()
	for i := range 8 {
		h.must(d, fmt.Sprintf("dht put probe/%d value", i))
	}
}

// readiness returns the HTTP status of a node's health check.
func (h *household) readiness(d *device, path string) string {
	needs.Programs(h.t, "curl")
	return h.must(d, "curl --noproxy '*' -sk -o /dev/null -w %{http_code} 'https://localhost:8401"+path+"'")
}

// isolate cuts a machine off from all others for a while.
func (h *household) isolate(d *device) {
	if got := h.readiness(d, "/readyz?quorum"); got != "200" {
		h.fail(fmt.Errorf("/readyz?quorum of %s is %s in a healthy cluster", d.name, got))
	}
	d.Set(hosts.Link{Loss: 1})
	defer d.Set(hosts.Link{})
	if !needs.Poll(startTimeout, func() bool { return h.readiness(d, "/readyz?quorum") == "503" }) {
		h.fail(fmt.Errorf("%s is cut off, but passes /readyz?quorum", d.name))
	}
	if got := h.readiness(d, "/readyz"); got != "200" {
		h.fail(fmt.Errorf("plain /readyz of %s is %s without a quorum", d.name, got))
	}
}

func TestNode_OutlivesTheReaderOfItsLog(t *testing.T) {
	needs.Time(t)
	t.Parallel()
	_, machines := addMachines(t, "a")
	a := machines["a"]
	a.start(t, "dht init home a="+a.Addr().String()).wait(true)
	a.start(t, "mkfifo log").wait(true)
	node := a.start(t, "dht node 2> log")
	a.start(t, `grep -q '"ready"' log`).wait(true)

	if err := node.cmd.Process.Signal(os.Interrupt); err != nil { // it logs that it shuts down
		t.Fatal(err)
	}
	node.wait(true)
}

// The system accepts connections for a frozen node, which is neither stopped nor reachable.
func TestDoctor_FrozenNode(t *testing.T) {
	needs.Time(t)
	t.Parallel()
	_, machines := addMachines(t, "linux", "pi")
	linux, pi := machines["linux"], machines["pi"]
	linux.bootstrap(t)
	node := linux.inviteMachine(t, pi, "pi").cmd.Process
	if err := node.Signal(syscall.SIGSTOP); err != nil {
		t.Fatal(err)
	}
	defer func() { _ = node.Signal(syscall.SIGCONT) }()

	own := pi.start(t, "dht doctor")
	out := linux.start(t, "dht doctor").wait(false).output()
	if strings.Contains(out, "can be reached") || !strings.Contains(out, "pi does not answer") {
		t.Errorf("on linux:\n%s", out)
	}
	out = own.wait(false).output()
	if strings.Contains(out, "another port") || !strings.Contains(out, "may be frozen") {
		t.Errorf("on pi:\n%s", out)
	}
}
