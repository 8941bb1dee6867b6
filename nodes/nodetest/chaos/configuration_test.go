//go:build unix

package chaos_test

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"dht/nodes/nodetest/hosts"
	"dht/nodes/nodetest/needs"
)

// lockingProgram records its variables, and whether another instance still holds its lock. It is slow to exit, so that
// an instance that starts too early finds the lock taken.
const lockingProgram = `exec 9> lock
flock -n 9
if [ $? = 1 ]; then echo "$APP_EDIT" >> overlaps; fi
trap 'sleep 0.2; exit' TERM
env | grep ^APP_ | LC_ALL=C sort > variables
while :; do sleep 1; done
`

// subscriber is a machine with a node, a program that follows a prefix, and a file that follows a key.
type subscriber struct {
	machine
	node, program, watch *process
}

// TestConfiguration_FollowsEditsDuringFaults loads 50 edits of a .env file while nodes are killed and cut off. After
// each fault, every machine's program and file must have the last values.
func TestConfiguration_FollowsEditsDuringFaults(t *testing.T) {
	needs.Time(t)
	needs.Programs(t, "flock")
	t.Parallel()
	all := startSubscribers(t)
	a, b, c := all[0], all[1], all[2]

	edit := 0
	for _, round := range []struct {
		name   string
		fault  func(*testing.T) (end func())
		editor *subscriber
		edits  int
	}{
		{"killing a", a.kill, b, 22},
		{"killing c", c.kill, a, 22},
		{"cutting off b", b.cutOff, c, 6},
	} {
		a.awaitNodesUp(t, len(all)) // two faults at once would leave no quorum
		began := time.Now()
		end := round.fault(t)
		for range round.edits {
			edit++
			round.editor.publish(t, edit)
		}
		end()

		ended := time.Now()
		awaitEdit(t, all, edit)
		t.Logf("%s for %.1f s: converged %.1f s after its end", round.name, ended.Sub(began).Seconds(),
			time.Since(ended).Seconds())
	}

	for _, s := range all {
		s.program.stop()
		if edits := s.read("overlaps"); edits != "" {
			t.Errorf("%s ran two instances at once, at these edits:\n%s", filepath.Base(s.dir), edits)
		}
	}
}

// startSubscribers starts three machines with three copies, and waits until they have edit 0.
func startSubscribers(t *testing.T) []*subscriber {
	t.Helper()
	_, machines := addMachines(t, "a", "b", "c")
	a := &subscriber{machine: machines["a"]}
	b := &subscriber{machine: machines["b"]}
	c := &subscriber{machine: machines["c"]}

	a.start(t, "dht init home a="+a.Addr().String()).wait(true)
	a.node = a.start(t, "dht node")
	a.node.await(readyPattern)
	b.node = a.inviteMachine(t, b.machine, "b")
	c.node = a.inviteMachine(t, c.machine, "c")

	all := []*subscriber{a, b, c}
	a.awaitNodesUp(t, len(all))
	a.publish(t, 0)
	for _, s := range all {
		s.write(t, "program.sh", lockingProgram)
		s.program = s.start(t, "dht run --prefix app/ --restart --wait 2m -- sh program.sh")
		s.watch = s.start(t, "dht watch --key files/app.conf --output app.conf")
	}
	awaitEdit(t, all, 0)
	return all
}

// kill kills the node, and returns a function that starts it again.
func (s *subscriber) kill(t *testing.T) (end func()) {
	if err := s.node.cmd.Process.Kill(); err != nil {
		t.Fatal(err)
	}
	<-s.node.exited
	return func() { s.node = s.start(t, "dht node") }
}

// cutOff drops all packets of the machine, and returns a function that reconnects it.
func (s *subscriber) cutOff(*testing.T) (end func()) {
	s.Set(hosts.Link{Loss: 1})
	return func() { s.Set(hosts.Link{}) }
}

// envOfEdit returns a .env file with sorted lines. Each edit changes a variable, keeps one, and replaces one.
func envOfEdit(edit int) string {
	return fmt.Sprintf("APP_EDIT=%d\nAPP_HOST=db.lan\nAPP_ONLY_IN_%[1]d=yes\n", edit)
}

func fileOfEdit(edit int) string { return fmt.Sprint("edit-", edit) }

// publish stores an edit. It repeats a command that fails, as a user would.
func (s *subscriber) publish(t *testing.T, edit int) {
	t.Helper()
	s.write(t, ".env", envOfEdit(edit))
	for _, command := range []string{"dht load .env --into app/ --prune", "dht put files/app.conf " + fileOfEdit(edit)} {
		needs.Eventually(t, func() error {
			p := s.start(t, command)
			select {
			case <-p.exited:
			case <-time.After(startTimeout):
				t.Fatalf("%s hangs", command)
			}
			if !p.cmd.ProcessState.Success() {
				return fmt.Errorf("%s: %s", command, p.output())
			}
			return nil
		})
	}
}

// awaitEdit waits until the program and the file of every machine have the values of an edit.
func awaitEdit(t *testing.T, all []*subscriber, edit int) {
	t.Helper()
	needs.Eventually(t, func() error {
		for _, s := range all {
			if got, want := s.read("variables")+s.read("app.conf"), envOfEdit(edit)+fileOfEdit(edit); got != want {
				return fmt.Errorf("%s has %q, want %q", filepath.Base(s.dir), strings.Fields(got), strings.Fields(want))
			}
		}
		return nil
	})
}

// read returns the contents of a file in the home directory, or "" if there is none.
func (s *subscriber) read(name string) string {
	contents, _ := os.ReadFile(filepath.Join(s.dir, name))
	return string(contents)
}

func (s *subscriber) write(t *testing.T, name, contents string) {
	t.Helper()
	if err := os.WriteFile(filepath.Join(s.dir, name), []byte(contents), 0o600); err != nil {
		t.Fatal(err)
	}
}
