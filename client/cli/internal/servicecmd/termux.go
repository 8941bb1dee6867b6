package servicecmd

import (
	"dht/events/shellword"
)

const termuxNote = `
To start at boot, the app Termux:Boot must be installed and opened once. Exempt Termux from battery optimization.
Android 12 and later may still end the process.
`

// termux plans a runit service for the package termux-services. prefix is Termux's counterpart of /usr.
func termux(s service, prefix string) plan {
	dir, logs := prefix+"/var/service/"+s.name(), prefix+"/var/log/sv/"+s.name()
	boot := s.home + "/.termux/boot/" + s.name()
	script := func(path, body string) step { return writeFile{path, "#!" + prefix + "/bin/sh\n" + body + "\n", 0o700} }
	// Both fail for a new service, which runit starts within five seconds. sv restart may return before a process that
	// has just started has stopped.
	stop, start := try("sv", "-w", "30", "down", dir), try("sv", "up", dir)
	return plan{
		check: []step{must("sh", "-c", "command -v sv").orElse("run pkg install termux-services, and restart Termux")},
		install: []step{
			script(dir+"/log/run", shellword.Join("mkdir", "-p", logs)+"\n"+shellword.Join("exec", "svlogd", logs)),
			script(dir+"/finish", `if [ "$1" = 78 ]; then sv down .; else sleep 2; fi`),
			script(dir+"/run", "umask 077\nexec "+s.shellCommand()+" 2>&1"),
			script(boot, "termux-wake-lock\n"+shellword.Join(".", prefix+"/etc/profile.d/start-services.sh")),
			must("termux-wake-lock"), stop, start,
		},
		uninstall: []step{stop, remove(dir), remove(boot)},
		installed: dir,
		log:       []string{"tail", "-n", "20", logs + "/current"},
		restart:   []string{"sv", "restart", dir},
		note:      termuxNote,
	}
}
