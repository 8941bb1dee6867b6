package servicecmd

import (
	"fmt"
	"slices"
	"strconv"
	"strings"

	"dht/events"
)

const systemUnits = "/etc/systemd/system"

// unitTemplate has the restart settings of dht@.service, but not its sandbox, which hides the home directory.
const unitTemplate = `# Written by dht service install.

[Unit]
Description=dht node %s of %s
Wants=network-online.target
After=network-online.target
StartLimitIntervalSec=0

[Service]
Type=exec
Environment=%s
ExecStart=%s
ExecReload=/bin/sh -c 'kill -HUP $MAINPID'
Restart=on-failure
RestartPreventExitStatus=78
RestartSec=2
TimeoutStopSec=30
UMask=0077
LimitNOFILE=65536

[Install]
WantedBy=%s
`

func unitFile(s service, target string) string {
	args := s.args()
	if strings.ContainsAny(s.program, `"'\$`) { // systemd refuses or misreads these in the path of a program
		args = slices.Insert(args, 0, "/usr/bin/env")
	}
	line := strings.ReplaceAll(unitWords(args...), "$", "$$")
	return fmt.Sprintf(unitTemplate, s.node, s.cluster, unitWords(s.env...), line, target)
}

func unitWords(words ...string) string {
	quoted := make([]string, len(words))
	for i, word := range words {
		if quoted[i] = word; !plainWord.MatchString(word) {
			quoted[i] = strings.ReplaceAll(strconv.Quote(word), "%", "%%")
		}
	}
	return strings.Join(quoted, " ")
}

// systemdUser plans a unit of the user's own service manager, which runs without a login only if the user lingers.
func systemdUser(s service) plan {
	p := systemdUnit(s, s.home+"/.config/systemd/user", "default.target", "--user")
	p.log = []string{"journalctl", "--user-unit", s.name(), "-n", "20"}
	p.check = append(p.check, try("loginctl", "enable-linger", s.user),
		command{args: []string{"loginctl", "show-user", s.user, "--property=Linger"}, want: "yes",
			advice: "the node would stop when you log out: run " +
				shellLine("sudo", "loginctl", "enable-linger", s.user) + ", and then this command again"},
		must("systemctl", "--user", "show", "--property=Version").retried())
	return p
}

func systemdSystem(s service) plan { return systemdUnit(s, systemUnits, "multi-user.target") }

func systemdUnit(s service, dir, target string, flags ...string) plan {
	systemctl := func(args ...string) command { return must(slices.Concat([]string{"systemctl"}, flags, args)...) }
	unit := s.name() + ".service"
	path, restart := dir+"/"+unit, systemctl("restart", unit)
	return plan{
		check: []step{must("systemctl", "show", "--property=Version").orElse(runAtBoot(s))},
		install: []step{writeFile{path, unitFile(s, target), 0o644},
			systemctl("daemon-reload"), systemctl("enable", unit), restart},
		uninstall: []step{systemctl("disable", "--now", unit), remove(path), systemctl("daemon-reload")},
		installed: path,
		log:       []string{"journalctl", "-u", s.name(), "-n", "20"},
		restart:   restart.args,
	}
}

// checkPackagedData refuses dht@.service for a node that has its data where that unit would not find it.
func checkPackagedData(s service) error {
	dir := "/var/lib/dht/" + s.cluster
	if s.dataInFile || !s.hasData || exists(dir+"/"+s.node+"/node.json") {
		return nil
	}
	return fmt.Errorf("%w: dht@.service cannot use the data in %s: stop the node, and run: "+
		"mkdir -p %s && %s && chown -R dht: /var/lib/dht",
		events.ErrWrongFolder, s.data, dir, shellLine("mv", "-T", s.data, dir+"/"+s.node))
}

// systemdPackaged plans an instance of dht@.service.
func systemdPackaged(s service) plan {
	unit := "dht@" + s.node + ".service"
	restart := must("systemctl", "restart", unit)
	return plan{
		install:   []step{must("systemctl", "enable", unit), restart},
		uninstall: []step{must("systemctl", "disable", "--now", unit)},
		installed: systemUnits + "/multi-user.target.wants/" + unit,
		log:       []string{"journalctl", "-u", unit, "-n", "20"},
		restart:   restart.args,
	}
}
