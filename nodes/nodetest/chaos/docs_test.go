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

// machine is a host on which the commands of the manual run, in a folder of its own.
type machine struct {
	*hosts.Host
	folder string
	env    []string // in addition to its home directory
}

// TestManual_Machines follows docs/guides/files.md with machines that have nothing but dht: what it says brings up a
// cluster over all of them.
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
		if i > 0 && isNode(lines[i-1][2]) && !isNode(line[2]) { // whoever types needs a moment, too
			machines["linux"].awaitReady(t, copying)
		}
		said := machines[line[1]].run(t, addresses.Replace(line[2]), copying)
		if strings.Contains(line[2], " get ") && said != "hello" {
			t.Errorf("%s: %q", line[0], said)
		}
	}
	if said := machines["linux"].awaitReady(t, copying); strings.Count(said, `"up":true`) != len(machines) {
		t.Errorf("in the end not all are up:\n%s", said)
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
		t.Fatalf("%d commands with a machine's name in front", len(lines))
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
	network := openNetwork(t, false)
	machines := map[string]machine{}
	for _, name := range names {
		host, err := network.Add()
		m := machine{Host: host, folder: filepath.Join(root, name)}
		if err = errors.Join(err, os.MkdirAll(m.folder, 0o700)); err != nil {
			t.Fatal(err)
		}
		machines[name] = m
	}
	return machines
}

// environ returns the environment of the machine's commands.
func (m machine) environ() []string {
	return slices.Concat(os.Environ(), []string{"HOME=" + m.folder, "XDG_DATA_HOME=" + m.folder,
		"XDG_CONFIG_HOME=" + filepath.Join(m.folder, ".config")}, m.env)
}

func isNode(command string) bool { return strings.Contains(command, " node ") }

// awaitReady waits until all nodes of the map serve.
func (m machine) awaitReady(t *testing.T, path string) (status string) {
	t.Helper()
	if !eventually(t, startsWithin, func(context.Context) bool {
		status = m.run(t, "dht -c home/cluster.toml status --json || true", path)
		return strings.Contains(status, `"up":true`) && !strings.Contains(status, `"up":false`) &&
			!strings.Contains(status, `"unready"`)
	}) {
		t.Fatalf("the nodes are not ready:\n%s", status)
	}
	return status
}

// run runs a command on the machine. A node goes on until the test ends.
func (m machine) run(t *testing.T, command, path string) (said string) {
	t.Helper()
	cmd := exec.Command("sh", "-c", command)
	if isNode(command) {
		cmd = exec.Command("sh", "-c", "exec "+command) // which gets the signal that ends it
	}
	var out, faults bytes.Buffer
	cmd.Dir, cmd.Stdout, cmd.Stderr = m.folder, &out, &faults
	cmd.Env = append(m.environ(), "PATH="+path+":"+os.Getenv("PATH"))
	if !isNode(command) {
		if err := m.Do(cmd.Run); err != nil {
			t.Fatalf("%s: %v\n%s%s", command, err, out.String(), faults.String())
		}
		return out.String()
	}
	log := needs.LogFile(t, filepath.Base(m.folder))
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

// fakeCopy makes a scp that needs no password and no server. It returns the folder for PATH.
func fakeCopy(t *testing.T, root string, machines map[string]machine) string {
	t.Helper()
	folder := t.TempDir()
	script := "#!/bin/sh\n# scp [-P PORT] -r FROM HOST:TO\nwhile [ $# -gt 2 ]; do shift; done\n" +
		"cp -r \"$1\" \"" + root + "/${2%%:*}/${2#*:}\"\n"
	if err := os.WriteFile(filepath.Join(folder, "scp"), []byte(script), 0o700); err != nil {
		t.Fatal(err)
	}
	for name, m := range machines {
		if err := os.Symlink(name, filepath.Join(root, m.Addr().String())); err != nil {
			t.Fatal(err)
		}
	}
	return folder
}
