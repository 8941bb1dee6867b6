//go:build unix

package chaos_test

import (
	"bytes"
	"context"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"

	"dht/nodes/nodetest/hosts"
	"dht/nodes/nodetest/needs"
)

// machine is a host on which the commands of the manual run, in its own home directory.
type machine struct {
	*hosts.Host
	dir string
	env []string // in addition to its home directory
}

// The commands in docs/guides/files.md bring up a cluster on machines that have nothing but dht.
func TestManual_Machines(t *testing.T) {
	needs.Time(t)
	t.Parallel()
	lines := manualCommands(t, "files.md", "Add machines with files", 13)
	root, machines := addMachines(t, "linux", "mac", "pi", "nas", "phone")
	copying := fakeCopy(t, root, machines)
	addresses := strings.NewReplacer("10.0.0.5", machines["linux"].Addr().String(),
		"10.0.0.6", machines["mac"].Addr().String(), "10.0.0.7", machines["pi"].Addr().String(),
		"10.0.0.8", machines["nas"].Addr().String())
	for i, line := range lines {
		if i > 0 && isNode(lines[i-1][2]) && !isNode(line[2]) { // a person would also pause here
			machines["linux"].awaitReady(t, copying)
		}
		output := machines[line[1]].run(t, addresses.Replace(line[2]), copying)
		if strings.Contains(line[2], " get ") && output != "hello" {
			t.Errorf("%s: got %q, want hello", line[0], output)
		}
	}
	if output := machines["linux"].awaitReady(t, copying); strings.Count(output, `"up":true`) != len(machines) {
		t.Errorf("not all nodes are up at the end:\n%s", output)
	}
}

// manualCommands returns the lines "MACHINE$ COMMAND" of one section of a guide, as submatches.
func manualCommands(t *testing.T, guide, section string, want int) [][]string {
	t.Helper()
	page, err := os.ReadFile("../../../docs/guides/" + guide)
	if err != nil {
		t.Fatal(err)
	}
	_, text, _ := strings.Cut(string(page), "\n## "+section+"\n")
	text, _, _ = strings.Cut(text, "\n## ")
	lines := regexp.MustCompile(`(?m)^(\w+)\$ (.+)$`).FindAllStringSubmatch(text, -1)
	if len(lines) != want {
		t.Fatalf("the section has an unexpected number of commands: %d", len(lines))
	}
	return lines
}

// addMachines makes a network with one machine per name, whose home directories are in root.
func addMachines(t *testing.T, names ...string) (root string, machines map[string]machine) {
	t.Helper()
	root = t.TempDir()
	return root, addMachinesIn(t, root, names...)
}

// addMachinesIn is like addMachines, with the home directories in root.
func addMachinesIn(t *testing.T, root string, names ...string) map[string]machine {
	t.Helper()
	return addMachinesTo(t, openNetwork(t, false), root, names...)
}

// addMachinesTo is like addMachinesIn, on the given network.
func addMachinesTo(t *testing.T, network *hosts.Network, root string, names ...string) map[string]machine {
	t.Helper()
	machines := map[string]machine{}
	for _, name := range names {
		host, err := network.Add()
		m := machine{Host: host, dir: filepath.Join(root, name)}
		if err = errors.Join(err, os.MkdirAll(m.dir, 0o700)); err != nil {
			t.Fatal(err)
		}
		machines[name] = m
	}
	return machines
}

// environ returns the environment of the machine's commands. They find the machine's own default cluster file.
func (m machine) environ() []string {
	return slices.Concat(os.Environ(), []string{"HOME=" + m.dir, "XDG_DATA_HOME=" + m.dir,
		"XDG_CONFIG_HOME=" + filepath.Join(m.dir, ".config"), "XDG_STATE_HOME=", "DHT_CONFIG="}, m.env)
}

func isNode(command string) bool { return strings.Contains(command, " node ") }

// awaitReady waits until all nodes of the map are ready.
func (m machine) awaitReady(t *testing.T, path string) (status string) {
	t.Helper()
	if !eventually(t, startTimeout, func(context.Context) bool {
		status = m.run(t, "dht -c home/cluster.toml status --json || true", path)
		return strings.Contains(status, `"up":true`) && !strings.Contains(status, `"up":false`) &&
			!strings.Contains(status, `"unready"`)
	}) {
		t.Fatalf("the nodes are not ready:\n%s", status)
	}
	return status
}

// run runs a command on the machine. A node keeps running until the test ends.
func (m machine) run(t *testing.T, command, path string) (output string) {
	t.Helper()
	cmd := exec.Command("sh", "-c", command)
	if isNode(command) {
		cmd = exec.Command("sh", "-c", "exec "+command) // so that the node itself gets the signal
	}
	var out, stderr bytes.Buffer
	cmd.Dir, cmd.Stdout, cmd.Stderr = m.dir, &out, &stderr
	cmd.Env = append(m.environ(), "PATH="+path+":"+os.Getenv("PATH"))
	if !isNode(command) {
		if err := m.Do(cmd.Run); err != nil {
			t.Fatalf("%s: %v\n%s%s", command, err, out.String(), stderr.String())
		}
		return out.String()
	}
	log := needs.LogFile(t, filepath.Base(m.dir))
	defer log.Close()
	cmd.Stdout, cmd.Stderr = log, log
	if err := m.Do(cmd.Start); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		_ = cmd.Process.Signal(syscall.SIGTERM)
		if err := cmd.Wait(); err != nil {
			t.Errorf("%s: %v", command, err)
		}
	})
	return ""
}

// fakeCopy creates an scp that needs no password and no server. It returns the directory to add to PATH.
func fakeCopy(t *testing.T, root string, machines map[string]machine) string {
	t.Helper()
	dir := t.TempDir()
	script := "#!/bin/sh\n# scp [-P PORT] -r FROM HOST:TO\nwhile [ $# -gt 2 ]; do shift; done\n" +
		"cp -r \"$1\" \"" + root + "/${2%%:*}/${2#*:}\"\n"
	if err := os.WriteFile(filepath.Join(dir, "scp"), []byte(script), 0o700); err != nil {
		t.Fatal(err)
	}
	for name, m := range machines {
		if err := os.Symlink(name, filepath.Join(root, m.Addr().String())); err != nil {
			t.Fatal(err)
		}
	}
	return dir
}
