package cli_test

import (
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"

	"dht/nodes/nodetest/needs"
)

// TestDeploy_Nodes runs the three nodes of each example without containers or systemd: each is a process with the
// example's command, environment and files. The cluster must survive the loss of a node.
func TestDeploy_Nodes(t *testing.T) {
	if testing.Short() {
		t.Skip("slow")
	}
	t.Parallel()
	t.Run("compose", func(t *testing.T) { deploy(t, composeContainers(t, "configs/deploy")).checkSurvivesNodeLoss() })
	t.Run("kubernetes", func(t *testing.T) { deploy(t, readStateful(t).pods(t)).checkSurvivesNodeLoss() })
	t.Run("systemd", func(t *testing.T) {
		u := readUnit(t)
		d := deploy(t, u.hosts(t))
		d.checkSurvivesNodeLoss()
		for _, p := range d.running {
			u.reload(t, p)
		}
		if up := d.count("/readyz"); up != 3 {
			t.Errorf("%d nodes are ready after systemctl reload", up)
		}
	})
}

// checkSurvivesNodeLoss kills a node, reads and writes, and starts it again with its volume.
func (d *deployment) checkSurvivesNodeLoss() {
	d.t.Helper()
	d.eventually("three nodes are ready", func() bool { return d.count("/readyz") == 3 })
	d.eventually("a value is written", func() bool { return d.writes("greeting", "hello") })
	victim := d.running[0]
	victim.kill()
	d.running = d.running[1:]
	d.eventually("a value is read while "+victim.host+" is down",
		func() bool { return d.dht("get", "greeting") == "hello" })
	d.eventually("a value is written meanwhile", func() bool { return d.writes("colour", "blue") })
	d.start(victim.container)
	d.eventually("the node is ready again, and every node has both keys", func() bool {
		keys := 0
		for _, node := range statusOf[struct{ Keys int }](d) {
			keys += node.Keys
		}
		return d.count("/readyz") == 3 && keys == 2*3
	})
}

// writes puts a value and reports whether it reads back. On a busy machine either request may time out.
func (d *deployment) writes(key, value string) bool {
	d.dht("put", key, value)
	return d.dht("get", key) == value
}

// unit maps each setting of dht@.service to its values.
type unit map[string][]string

const unitFile = "configs/deploy/dht@.service"

func readUnit(t *testing.T) unit {
	t.Helper()
	u := unit{}
	for line := range strings.Lines(contents(t, repository(t, unitFile))) {
		if name, value, ok := strings.Cut(strings.TrimSpace(line), "="); ok && name[0] != '#' {
			u[name] = append(u[name], value)
		}
	}
	return u
}

// hosts returns a container for each node, with the directory that dht init writes for it.
func (u unit) hosts(t *testing.T) (list []container) {
	t.Helper()
	if !slices.Equal(u["StateDirectory"], []string{"dht"}) { // the only writable path in /var/lib
		t.Errorf("StateDirectory is %v, want dht, where a node writes its data", u["StateDirectory"])
	}
	list = append(list, container{host: "admin", program: "dht", first: true, dir: "/home",
		args: []string{"init", "home", "north=north", "east=east", "west=west"}, volumes: map[string]string{"/home": "home"}})
	for _, node := range []string{"north", "east", "west"} {
		specifiers := strings.NewReplacer("%i", node, "%S", "/var/lib")
		command := strings.Fields(specifiers.Replace(u["ExecStart"][0]))
		c := container{host: node, program: path.Base(command[0]), args: command[1:], env: map[string]string{},
			volumes: map[string]string{"/etc/dht": "home/home/hosts/" + node, "/var/lib": node},
			health:  "https://127.0.0.1:8401/healthz"}
		for _, setting := range u["Environment"] {
			name, value, _ := strings.Cut(specifiers.Replace(setting), "=")
			c.env[name] = value
		}
		list = append(list, c)
	}
	return list
}

// reload does what systemctl reload would do.
func (u unit) reload(t *testing.T, p process) {
	t.Helper()
	cmd := exec.Command("sh", "-c", u["ExecReload"][0])
	cmd.Env = append(os.Environ(), "MAINPID="+strconv.Itoa(p.Process.Pid))
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
}

// TestDeploy_UnitRestartPolicy checks that systemd restarts a node that crashed, and not one whose configuration is
// wrong.
func TestDeploy_UnitRestartPolicy(t *testing.T) {
	if testing.Short() {
		t.Skip("needs another program")
	}
	noRestart := strings.Fields(strings.Join(readUnit(t)["RestartPreventExitStatus"], " "))
	cmd := exec.Command("dht", "node", "toaster")
	out, err := cmd.CombinedOutput()
	if err == nil || !slices.Contains(noRestart, strconv.Itoa(cmd.ProcessState.ExitCode())) {
		t.Errorf("a node that is not in the cluster file exits with %v, and is restarted: %s", err, out)
	}
	const panicStatus = "2" // of the Go runtime
	if slices.Contains(noRestart, panicStatus) {
		t.Error("a node that panicked is not restarted")
	}
}

// TestDeploy_UnitPrograms checks that the unit runs nothing that a minimal system lacks.
func TestDeploy_UnitPrograms(t *testing.T) {
	for setting, commands := range readUnit(t) {
		program, _, _ := strings.Cut(commands[0], " ")
		if strings.HasPrefix(setting, "Exec") && program != "/usr/local/bin/dht" && program != "/bin/sh" {
			t.Errorf("%s runs %s, on which the packages do not depend", setting, program)
		}
	}
}

// maxExposure is the highest exposure score, from 0 to 100, that systemd-analyze security may give the unit.
const maxExposure = "15"

// TestDeploy_Unit checks the unit with systemd-analyze, using the test binary in place of the installed dht.
func TestDeploy_Unit(t *testing.T) {
	needs.Programs(t, "systemd-analyze")
	dht, err := exec.LookPath("dht")
	if err != nil {
		t.Fatal(err)
	}
	text := strings.ReplaceAll(contents(t, repository(t, unitFile)), "/usr/local/bin/dht", dht)
	file := filepath.Join(t.TempDir(), "dht@.service")
	if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	security := []string{"security", "--offline=true", "--threshold=" + maxExposure, file}
	for _, args := range [][]string{{"verify", file}, security} {
		out, err := exec.Command("systemd-analyze", args...).CombinedOutput()
		if err != nil || args[0] == "verify" && len(out) > 0 {
			t.Errorf("systemd-analyze %v: %v\n%s", args, err, out)
		}
	}
}

// TestDeploy_Image builds and runs the image, if Docker is available.
func TestDeploy_Image(t *testing.T) {
	if testing.Short() {
		t.Skip("slow")
	}
	if out, err := exec.Command("docker", "info").CombinedOutput(); err != nil {
		t.Skipf("Docker is not available: %v %s", err, out)
	}
	docker := func(args ...string) string {
		t.Helper()
		cmd := exec.CommandContext(t.Context(), "docker", args...)
		cmd.Dir = repository(t, ".")
		out, err := cmd.Output()
		if err != nil {
			t.Fatalf("docker %v: %v", args, err)
		}
		return strings.TrimSpace(string(out))
	}
	image := docker("build", "-q", "-f", "configs/deploy/Dockerfile", ".")
	if version := docker("run", "--rm", image, "--version"); !strings.HasPrefix(version, "dht ") {
		t.Errorf("--version prints %q, want dht and a version", version)
	}
	if owner := docker("run", "--rm", "--entrypoint", "stat", image, "-c", "%u", "/data"); owner != "65532" {
		t.Errorf("/data belongs to user %s, want the image's user 65532", owner)
	}
}
