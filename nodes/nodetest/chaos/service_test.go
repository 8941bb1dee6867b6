//go:build unix

package chaos_test

import (
	"context"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"dht/nodes/nodetest/needs"
)

// asUser is a command prefix that drops root's privileges.
const asUser = "setpriv --reuid 65534 --regid 65534 --clear-groups "

// withUser gives the machine's home directory to the user of [asUser], with a copy of dht. Stand-ins for systemd's
// commands log to the file calls, and report lingering once the file linger exists.
func (m machine) withUser(t *testing.T) machine {
	t.Helper()
	needs.Programs(t, "setpriv")
	m.start(t, `sh -ec 'mkdir bin; cp "$(command -v dht)" bin; cat >bin/systemctl; cp bin/systemctl bin/loginctl
echo "#!/bin/sh
cat ~/log" >bin/journalctl
chmod 755 bin/* .. ../..; chown -R 65534:65534 .' <<'EOF'
#!/bin/sh
echo "$*" >>~/calls
case $2 in stop) touch ~/stopped ;; restart) rm -f ~/stopped ;; is-active) exec test ! -e ~/stopped ;; esac
case $2 in enable) rm -f ~/disabled ;; is-enabled) exec test ! -e ~/disabled ;; esac
if [ -e ~/linger ]; then echo Linger=yes; else echo Linger=no; fi
EOF`).wait(true)
	m.env = []string{"PATH=" + m.dir + "/bin:" + os.Getenv("PATH")}
	return m
}

// startUnit waits for the user's unit of a node, and runs its command in an empty environment.
func (m machine) startUnit(t *testing.T, node string) *process {
	t.Helper()
	var unit []byte
	if !eventually(t, startTimeout, func(context.Context) bool {
		unit, _ = os.ReadFile(filepath.Join(m.dir, ".config/systemd/user/dht-home-"+node+".service"))
		return len(unit) > 0
	}) {
		t.Fatalf("%s has no unit", node)
	}
	return m.start(t, asUser+"env -i -C / "+string(regexp.MustCompile(`ExecStart=(.+)`).FindSubmatch(unit)[1]))
}

func TestService_InstallAndJoin(t *testing.T) {
	needs.Time(t)
	t.Parallel()
	_, machines := addMachines(t, "linux", "pi")
	linux, pi := machines["linux"].withUser(t), machines["pi"].withUser(t)
	run := func(m machine, command string) *process { return m.start(t, asUser+command) }
	run(linux, "dht init home linux="+linux.Addr().String()).wait(true)
	foreground := run(linux, "dht node")
	foreground.await(readyPattern)
	run(linux, "dht put greeting hello").wait(true)

	linux.start(t, "dht service install --print").wait(false).await("without sudo")
	shown := run(linux, "env NATS_PASSWORD=secret NATS_CA=ca.pem dht service install --print").wait(true).output()
	if strings.Contains(shown, "secret") || !strings.Contains(shown, "NATS_CA="+linux.dir+"/ca.pem") {
		t.Errorf("wrong environment:\n%s", shown)
	}
	run(linux, "dht service install").wait(false).await("sudo loginctl enable-linger")
	run(linux, "dht service uninstall").wait(true).await("has no service")
	run(linux, "dht service start").wait(false).await("has no service.*run: dht service install")
	run(linux, "touch linger").wait(true)
	run(linux, "dht service install").wait(true).await("takes over")
	if status := linux.startUnit(t, "linux").wait(false).cmd.ProcessState.ExitCode(); status != 1 {
		t.Errorf("with a foreground node running, the service exited with %d, want 1", status)
	}
	foreground.stop()
	linux.startUnit(t, "linux").await(readyPattern)

	invite := run(linux, "dht invite pi")
	command := "dht join --service " + invite.token()
	run(pi, command).wait(false).await("token was not used")
	run(pi, "touch linger").wait(true)
	join := run(pi, command)
	invite.await("Waiting for the service of pi")
	unit := pi.startUnit(t, "pi")
	join.wait(true).await(`pi is running\.`)
	join.await("dht service logs pi") // without -c
	if out := invite.wait(true).output(); strings.Contains(out, "gone for good") {
		t.Errorf("invite took the restart for a failure:\n%s", out)
	}
	run(pi, "dht get greeting").wait(true).await("^hello$")

	run(pi, "dht service status").wait(true).await("pi is running, and starts at boot")
	run(pi, "dht service start").wait(true).await("already running")
	checkDisabledService(func(command string) *process { return run(pi, command) })
	run(pi, "dht service stop").wait(true).await("or with: dht service start")
	unit.stop()
	run(pi, "dht service status --json").wait(false).await(`"node":"pi","running":false`)
	run(pi, "dht doctor").wait(false).await("run: dht service restart pi")
	if err := os.WriteFile(filepath.Join(pi.dir, "log"), []byte(unit.output()), 0o644); err != nil {
		t.Fatal(err)
	}
	run(pi, "dht service logs").wait(true).await(`(?m)^\S+ \S+ INF ready node=pi `)
	starting := run(pi, "dht service start")
	needs.Until(t, "the unit was not restarted", func() bool {
		_, err := os.Stat(filepath.Join(pi.dir, "stopped"))
		return err != nil
	})
	pi.startUnit(t, "pi")
	starting.wait(true).await(`pi is running\.`)

	run(pi, `sed -i "s/'pi'/'other'/" .config/dht/cluster.toml`).wait(true)
	run(pi, "dht service install pi").wait(false)
	run(pi, "dht service uninstall pi").wait(true).await("Removed")
	run(pi, "cat calls").wait(true).await("(?s)enable dht-home-pi.*restart dht-home-pi.*disable --now dht-home-pi")
	run(pi, "test -e dht/home/pi/node.json -a ! -e .config/systemd/user/dht-home-pi.service").wait(true)
}

// checkDisabledService checks that no command promises a start at boot while a running service is disabled.
func checkDisabledService(run func(command string) *process) {
	run("touch disabled").wait(true)
	run("dht service status").wait(true).await("does not start at boot.*run: dht service install")
	run("dht service stop").wait(true).await("does not start at boot.*run: dht service install")

	run("dht service install").wait(true)
	run("dht service status").wait(true).await("is running, and starts at boot")
}

func TestService_MovedDirectoryAndRedis(t *testing.T) {
	needs.Time(t)
	t.Parallel()
	_, machines := addMachines(t, "linux")
	m := machines["linux"].withUser(t)
	run := func(command string) *process { return m.start(t, asUser+command) }
	run("touch linger").wait(true)
	run("dht init home a=" + m.Addr().String()).wait(true)
	install := run("dht service install --redis 127.0.0.1:6379")
	node := m.startUnit(t, "a")
	install.wait(true)
	run("dht service install --redis 127.0.0.1:7401").wait(false).await("service was not changed")
	run("dht service install --print").wait(true).await("--redis 127.0.0.1:6379")
	run("dht service install --print --redis :6379 --redis-insecure").wait(true).await("--redis :6379 --redis-insecure")
	if plan := run("dht service install --print --no-redis").wait(true).output(); strings.Contains(plan, "--redis") {
		t.Errorf("--no-redis keeps the address:\n%s", plan)
	}

	node.stop()
	run("mv home moved").wait(true)
	run("dht status").wait(false).await("is gone: if you have moved it")
	run("dht -c moved/cluster.toml service restart").wait(false).await("run: dht -c moved/cluster.toml service install")
	install = run(run("dht -c moved/cluster.toml doctor").wait(false).await(`dht \S+ \S+ service install a`))
	install.await("Installed")
	m.startUnit(t, "a")
	install.wait(true)
	run("dht status").wait(true)
}

// TestService_MovedData follows the advice for a node whose data was copied, and for one whose data setting is new.
func TestService_MovedData(t *testing.T) {
	needs.Time(t)
	t.Parallel()
	_, machines := addMachines(t, "linux")
	m := machines["linux"].withUser(t)
	run := func(command string) *process { return m.start(t, asUser+command) }
	run("touch linger").wait(true)
	run("dht init home a=" + m.Addr().String()).wait(true)
	for _, command := range []string{"dht node", "sh -c 'cp -r dht/home/a big && exec dht node --data big'"} {
		node := run(command)
		node.await(readyPattern)
		run("dht incr runs").wait(true)
		node.stop()
	}

	install := run(run("dht service install").wait(false).await(`dht service install --data \S+/big`))
	node := m.startUnit(t, "a")
	install.wait(true)
	run("dht get runs").wait(true).await("^2$")
	node.stop()

	run(`sh -c 'mv big bigger && echo "data = \"$PWD/bigger\"" >>home/cluster.toml'`).wait(true)
	install = run(run("dht service restart").wait(false).await("dht service install"))
	install.await("Installed")
	m.startUnit(t, "a")
	install.wait(true)
	run("dht get runs").wait(true).await("^2$")
}

func TestService_ClusterFileIsGone(t *testing.T) {
	needs.Time(t)
	t.Parallel()
	_, machines := addMachines(t, "linux")
	m := machines["linux"].withUser(t)
	run := func(command string) *process { return m.start(t, asUser+command) }
	for _, cluster := range []string{"my-home", "other"} {
		run("dht init " + cluster + " my-pc=" + m.Addr().String()).wait(true)
		run("sh -c 'touch linger; dht -c " + cluster + "/cluster.toml service install --print | sh'").wait(true)
	}
	run("rm -r my-home").wait(true)

	run("dht service install").wait(false).await("is gone")
	run("dht service restart").wait(false).await("is gone")
	run("dht service status").wait(true).await("cannot start again.*is gone")
	run("dht service uninstall").wait(true).await("Removed the service of my-pc")
	run("dht service uninstall my-pc").wait(true).await("no service uses it")
	run("ls .config/systemd/user").wait(true).await(`^dht-other-my-pc.service\s*$`)
	run("cat calls").wait(true).await("disable --now dht-my-home-my-pc")
}

// TestService_OtherUserNeverStartsEmpty hands a node that has run to a service's user, by its directory in hosts.
func TestService_OtherUserNeverStartsEmpty(t *testing.T) {
	needs.Time(t)
	t.Parallel()
	_, machines := addMachines(t, "linux")
	m := machines["linux"].withUser(t)
	m.start(t, "mkdir -m 700 private").wait(true)
	m.start(t, "dht init home a="+m.Addr().String()).wait(true)
	node := m.start(t, "env XDG_DATA_HOME=$PWD/private dht node")
	node.await(readyPattern)
	m.start(t, "dht put greeting hello").wait(true)
	node.stop()

	m.start(t, "sh -c 'cp -r home/hosts/a etc && chown -R 65534 etc'").wait(true)
	m.start(t, asUser+"dht -c etc/cluster.toml node a").wait(false).await("as " + m.dir + "/dht/home/a;")
	m.start(t, "sh -c 'mv private/dht . && chown -R 65534 dht'").wait(true)
	m.start(t, asUser+"dht -c etc/cluster.toml node a").await(readyPattern)
	m.start(t, "dht get greeting").wait(true).await("^hello$")
}

// TestRoot_KeepsOwners runs the commands that write files as root, on another user's cluster.
func TestRoot_KeepsOwners(t *testing.T) {
	needs.Time(t)
	t.Parallel()
	_, machines := addMachines(t, "linux", "pi")
	m, pi := machines["linux"].withUser(t), machines["pi"].withUser(t)
	run := func(m machine, commands ...string) {
		t.Helper()
		for _, command := range commands {
			m.start(t, command).wait(true)
			wrong := m.start(t, `find . -ignore_readdir_race ! -name '*.new' ! -type l \( -uid 0 -o -gid 0 \)`)
			if out := wrong.wait(true).output(); out != "" {
				t.Fatalf("after %s, root owns:\n%s", command, out)
			}
		}
	}
	const shared = " home/users.toml home/login home/cluster.toml home/tls/a.pem dump"
	run(m, asUser+"dht init home a="+m.Addr().String(), asUser+"touch dump", "chmod 640"+shared, "dht users add early")
	node := m.start(t, asUser+"dht node")
	node.await(readyPattern)
	invite := m.start(t, "dht invite pi --leaf")
	leaf := pi.start(t, "dht join "+invite.token())
	invite.wait(true)
	leaf.await(readyPattern)
	leaf.stop()
	run(pi, "dht reconnect "+m.Addr().String())
	run(m, "dht put recipe soup", "dht put greeting hello", "dht dump -o dump", "dht users add admin",
		"dht users remove early", "dht certs --name dht.example", "dht revoke pi")
	node.stop()
	run(m, "sed -i s/soup/sour/ dht/home/a/00000001.jsonl", "rm dht/home/a/lock", "dht fsck --repair",
		"cp /dev/null dht/home/a/node.json", "dht fsck --repair", "rm home/tls/ca.key", "dht recover --yes")
	node = m.start(t, asUser+"dht node")
	node.await(readyPattern)
	m.start(t, asUser+"dht get greeting").wait(true).await("^hello$")
	node.stop()
	run(m, "dht init home nas="+pi.Addr().String())
	m.start(t, "stat -c %a"+shared).wait(true).await(`^(640\n)+$`)

	m.start(t, asUser+"dht broker --jetstream streams").await("4222")
	run(m, asUser+`tee js.toml <<EOF
name = "js"
nats = ["nats://127.0.0.1:4222"]
node = [{name = "a", rule = "otherwise"}]
EOF`)
	node = m.start(t, asUser+"dht -c js.toml node a")
	node.await(readyPattern)
	run(m, "dht -c js.toml put greeting hello")
	node.stop()
	run(m, "dht -c js.toml journal copy a --to jetstream", "rm -r dht/js", "dht -c js.toml journal copy a --to folder")
}

// TestProcfile_AfterInit checks that the repository's Procfile runs the example for a user with a default cluster.
func TestProcfile_AfterInit(t *testing.T) {
	needs.Programs(t, "foreman")
	t.Parallel()
	procfile, err := filepath.Abs("../../../Procfile")
	if err != nil {
		t.Fatal(err)
	}
	_, machines := addMachines(t, "linux")
	m := machines["linux"]
	m.start(t, "cp '"+procfile+"' .").wait(true)
	m.start(t, "dht init home").wait(true)
	for command, ready := range map[string]string{"dht up": `(?s)Ready\..*dht -c example`,
		"foreman start": "(?s)(INF ready.*){3}"} {
		up := m.start(t, command)
		up.await(ready)
		m.start(t, "dht -c example put greeting hello").wait(true).await("stored on android")
		up.stop()
	}

	// The default cluster's node takes the example's ports, and plain commands go to it.
	m.start(t, "dht node").await(readyPattern)
	m.start(t, "dht up").await(`(?s)run commands like this: dht -c example status\n.*Ready\.`)
	m.start(t, "dht -c example get greeting").wait(true).await("hello")
}
