//go:build unix

package servicecmd

import (
	"encoding/xml"
	"errors"
	"flag"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"dht/client"
	"dht/client/cli/internal/app"
	"dht/configs"
	"dht/events"
	"dht/nodes/nodetest/needs"
)

var update = flag.Bool("update", false, "rewrite the golden files")

const awkward = `Zoë's "50%" $HOME <&> \n`

func serviceIn(home string) service {
	return service{cluster: "home", node: "pi", program: home + "/dht", config: home + "/cluster.toml",
		data: home + "/data", env: []string{"HOME=" + home, "DHT_DNS=10.0.0.1"}, user: "zoe", home: home}
}

func TestPlans(t *testing.T) {
	s := serviceIn("/home/" + awkward)
	for name, p := range map[string]plan{"user": systemdUser(s), "root": systemdSystem(serviceIn("/root")),
		"packaged": systemdPackaged(s), "launchd": launchd(s), "termux": termux(s, "/data/usr")} {
		var got strings.Builder
		path := filepath.Join("testdata", name+".golden")
		err := printSteps(&got, slices.Concat(p.check, p.install, p.restart, p.uninstall))
		if *update {
			err = os.WriteFile(path, []byte(got.String()), 0o644)
		}
		if want, _ := os.ReadFile(path); err != nil || got.String() != string(want) {
			t.Errorf("%s differs (error: %v); -update rewrites it as:\n%s", path, err, &got)
		}
	}
}

func TestPlans_Redis(t *testing.T) {
	s := serviceIn("/root")
	s.redis = "/run/dht/redis.sock"
	for _, p := range []plan{systemdUser(s), systemdSystem(s), systemdPackaged(s), launchd(s), termux(s, "/data/usr")} {
		if got := fmt.Sprint(p.install); !strings.Contains(got, "--redis") || !strings.Contains(got, s.redis) {
			t.Errorf("no --redis in %s", got)
		}
	}
	if checkPackagedSocket(s.redis) != nil || checkPackagedSocket("/tmp/redis.sock") == nil {
		t.Error("the packaged unit must accept sockets only in its runtime directory")
	}
	s.redis = ""
	s.hasDropIn = true
	for _, steps := range [][]step{systemdPackaged(s).install, systemdPackaged(s).uninstall} {
		if !slices.Contains(steps, step(remove(dropInPath(s.node)))) {
			t.Errorf("the earlier --redis outlasts %s", steps)
		}
	}
}

func TestPlans_RedisInsecure(t *testing.T) {
	for addr, want := range map[string]bool{"0.0.0.0:6379": true, "127.0.0.1:6379": false, "/run/dht/redis.sock": false} {
		s := serviceIn("/root")
		s.redis = addr
		for _, p := range []plan{systemdUser(s), systemdSystem(s), systemdPackaged(s), launchd(s), termux(s, "/data/usr")} {
			if got := fmt.Sprint(p.install); strings.Contains(got, "--redis-insecure") != want {
				t.Errorf("%s needs --redis-insecure: %v; got %s", addr, want, got)
			}
		}
	}
}

func TestCheckNewRedis(t *testing.T) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer listener.Close()
	taken := listener.Addr().String()
	_, port, _ := net.SplitHostPort(taken)

	unit := filepath.Join(t.TempDir(), "dht@.service")
	if err := os.WriteFile(unit, nil, 0o644); err != nil {
		t.Fatal(err)
	}
	defer func(units []string) { packagedUnits = units }(packagedUnits)
	packagedUnits = []string{unit}

	for _, config := range []string{"/root/cluster.toml", configs.MachineFile()} {
		if checkNewRedis(service{config: config, redis: taken}) == nil {
			t.Errorf("%s: an address that another program has is accepted", config)
		}
		if err := checkNewRedis(service{config: config, redis: ":" + port, lastRedis: taken}); err != nil {
			t.Errorf("%s: the node's own port is refused on all interfaces: %v", config, err)
		}
	}
}

func TestDropIn_KeepsTheUnitsProgram(t *testing.T) {
	s := serviceIn("/root")
	s.redis = "127.0.0.1:6379"
	s.unitProgram = unitProgram("missing.service", "../../../../configs/deploy/dht@.service")

	const want = "ExecStart=/usr/local/bin/dht node %i --redis"
	if got := fmt.Sprint(systemdPackaged(s).install); !strings.Contains(got, want) {
		t.Errorf("no %q in %s", want, got)
	}
}

func TestUnitFile_Verifies(t *testing.T) {
	needs.Programs(t, "systemd-analyze")
	for _, name := range []string{"50% full", awkward} {
		s, unit := serviceIn(filepath.Join(t.TempDir(), name)), filepath.Join(t.TempDir(), "dht-home-pi.service")
		if err := runSteps(t.Context(), []step{writeFile{s.program, "#!/bin/sh\n", 0o700},
			writeFile{unit, unitFile(s, "default.target"), 0o644}}); err != nil {
			t.Fatal(err)
		}
		if out, err := exec.Command("systemd-analyze", "verify", unit).CombinedOutput(); err != nil || len(out) > 0 {
			t.Errorf("%s: %v\n%s", name, err, out)
		}
	}
}

func TestPlist_KeepsArguments(t *testing.T) {
	s := serviceIn("/Users/" + awkward)
	var got struct {
		Args []string `xml:"dict>array>string"`
	}
	if err := xml.Unmarshal([]byte(plist(s, s.home+"/log")), &got); err != nil || !slices.Equal(got.Args, s.args()) {
		t.Errorf("got %q, %v; want %q", got.Args, err, s.args())
	}
}

func TestCommand_Retried(t *testing.T) {
	failsOnce := must("sh", "-c", `! mkdir "$0"`, filepath.Join(t.TempDir(), "ran"))
	if err := failsOnce.retriedFor(managerTimeout).run(t.Context()); err != nil {
		t.Error(err)
	}
}

func TestCheckProgram(t *testing.T) {
	t.Setenv("TMPDIR", "/tmp")
	for path, ok := range map[string]bool{"/usr/bin/dht": true, "/home/zoe/go-builds/dht": true, "/tmp/dht": false,
		"/var/go-build12/b001/exe/dht": false, "/cache/ab/" + strings.Repeat("ab", 32) + "-d/dht": false} {
		if err := checkProgram(path, "/etc/dht/cluster.toml"); (err == nil) != ok {
			t.Errorf("%s: %v", path, err)
		}
	}
}

func TestLaunchd_RefusesProtectedDirectories(t *testing.T) {
	home := resolve(t.TempDir())
	if err := runSteps(t.Context(), []step{writeFile{home + "/Documents/home/cluster.toml", "", 0o600}}); err != nil {
		t.Fatal(err)
	}
	if err := os.Symlink(home+"/Documents/home", home+"/link"); err != nil {
		t.Fatal(err)
	}
	for name, tc := range map[string]struct {
		change func(*service)
		want   error
	}{
		"all in the home directory": {func(*service) {}, nil},
		"a similar name":            {func(s *service) { s.data = home + "/Desktops/data" }, nil},
		"a downloaded program":      {func(s *service) { s.program = home + "/Downloads/dht" }, events.ErrConfig},
		"data on the desktop":       {func(s *service) { s.data = home + "/desktop/data" }, events.ErrConfig},
		"a linked cluster file":     {func(s *service) { s.config = home + "/link/cluster.toml" }, events.ErrConfig},
	} {
		s := serviceIn(home)
		tc.change(&s)
		if err := launchd(s).refusal; !errors.Is(err, tc.want) {
			t.Errorf("%s: got %v, want %v", name, err, tc.want)
		}
	}
}

func TestCheckPackagedData(t *testing.T) {
	s := service{cluster: "never-installed", node: "pi", data: "/home/zoe/data"}
	if err := checkPackagedData(s); err != nil {
		t.Errorf("a new node: %v", err)
	}
	if s.hasData = true; !errors.Is(checkPackagedData(s), events.ErrWrongFolder) {
		t.Error("a node with data in a home directory would start empty")
	}
}

func TestNodeState(t *testing.T) {
	type nodes = []client.NodeStatus
	pi := client.NodeStatus{Name: "pi", Up: true}
	for _, c := range []struct {
		nodes nodes
		want  string
	}{
		{nil, "from pi"},
		{nodes{{Name: "pi"}, {Name: "mac", Up: true}}, "from pi"},
		{nodes{pi, {Name: "mac", Rule: "otherwise"}}, "from the peers of pi"},
		{nodes{pi, {Name: "mac", Up: true}, {Name: "nas"}}, "pi is running."},
		{nodes{pi, {Name: "phone", Rule: "nothing"}}, "pi is running."},
		{nodes{{Name: "pi", Up: true, Info: events.Info{UptimeMS: 2000}}}, "takes over"},
		{nodes{{Name: "pi", Up: true, Info: events.Info{UnreadySubcode: events.SubcodeDataMissing}}}, "confirm-loss pi"},
	} {
		got, err := nodeState(new(app.App), c.nodes, "pi", time.Second)
		if err != nil {
			got = err.Error()
		}
		if !strings.Contains(got, c.want) {
			t.Errorf("got %q, want %q", got, c.want)
		}
	}
}

func TestCheckSystemd_NamesTheAlternative(t *testing.T) {
	t.Setenv("PATH", t.TempDir()) // systemctl fails
	s := service{program: "dht", config: "cluster.toml", node: "pi"}

	for booted, want := range map[bool]string{false: "a service needs systemd", true: "systemctl show"} {
		got := app.UserMessage(checkSystemd(s, booted).run(t.Context()))
		if !strings.HasPrefix(got, want) || !strings.Contains(got, "run dht node yourself") {
			t.Errorf("booted = %v: got %q, want %q and the advice to run dht node", booted, got, want)
		}
	}
}
