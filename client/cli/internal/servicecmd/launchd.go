package servicecmd

import (
	"fmt"
	"html"
	"path/filepath"
	"slices"
	"strings"

	"dht/client/cli/internal/app"
	"dht/events"
)

// plistTemplate is the definition of a node's service for launchd, the service manager of macOS. Some of its keys need
// a reason:
//
//   - ThrottleInterval restarts the node at most every 30 s. launchd cannot be told to give up on a particular exit
//     status, so it also restarts a node whose failure is permanent.
//   - Without ProcessType, launchd would throttle the node's processor time and disk access.
//   - NumberOfFiles is omitted, because in a daemon it also sets the limit of the whole Mac. Go raises its own limit.
//   - Umask is decimal: 63 is 077.
const plistTemplate = `<?xml version="1.0" encoding="UTF-8"?>
<plist version="1.0">
<dict>
	<key>Label</key><string>%s</string>
	<key>UserName</key><string>%s</string>
	<key>ProgramArguments</key>
	<array>
%s	</array>
	<key>EnvironmentVariables</key>
	<dict>
%s	</dict>
	<key>StandardErrorPath</key><string>%s</string>
	<key>ProcessType</key><string>Interactive</string>
	<key>RunAtLoad</key><true/>
	<key>KeepAlive</key><dict><key>SuccessfulExit</key><false/></dict>
	<key>ThrottleInterval</key><integer>30</integer>
	<key>ExitTimeOut</key><integer>%.0f</integer>
	<key>Umask</key><integer>63</integer>
</dict>
</plist>
`

func plist(s service, log string) string {
	var args, env strings.Builder
	for _, arg := range s.args() {
		fmt.Fprintf(&args, "\t\t<string>%s</string>\n", html.EscapeString(arg))
	}
	for _, entry := range append([]string{app.LogFileVariable + "=" + log}, s.env...) {
		name, value, _ := strings.Cut(entry, "=")
		fmt.Fprintf(&env, "\t\t<key>%s</key><string>%s</string>\n", name, html.EscapeString(value))
	}
	return fmt.Sprintf(plistTemplate, s.name(), html.EscapeString(s.user), &args, &env, html.EscapeString(log),
		stopTimeout.Seconds())
}

// launchd returns the plan for a service on macOS. The service is a launchd daemon that runs as the user. The
// alternative, a launchd agent, would run only while the user is logged in, and macOS may deny it the local network.
func launchd(s service) plan {
	const daemons = "/Library/LaunchDaemons"
	path := daemons + "/" + s.name() + ".plist"
	draft := s.home + "/Library/Caches/" + s.name() + ".plist"
	logs := s.home + "/Library/Logs"
	log := logs + "/" + s.name() + ".log"
	target := "system/" + s.name()

	// This step does nothing but check that sudo works, before any other step needs it.
	sudo := must("sudo", "true").orElse("run the command as an administrator, at a terminal")
	stop := []step{
		sudo,
		try("sudo", "launchctl", "bootout", target), // it may return while the node is still stopping
		// Wait until launchd no longer knows the service.
		must("sh", "-c", "! launchctl print "+target+" >/dev/null 2>&1").retriedFor(stopTimeout + managerTimeout),
	}
	start := must("sudo", "launchctl", "bootstrap", "system", path).retriedFor(managerTimeout)

	return plan{
		refusal: checkReadableByDaemon(s),
		check:   []step{sudo},
		install: []step{
			must("mkdir", "-p", logs),
			must("touch", log),
			// Only root may write to path, so the file is written elsewhere first.
			writeFile{draft, plist(s, log), 0o600},
			must("sudo", "install", "-m", "644", "-o", "root", "-g", "wheel", draft, path),
			syncPaths{logs, path, daemons},
			remove(draft),
		},
		uninstall:  slices.Concat(stop, []step{must("sudo", "rm", path), syncPaths{daemons}}),
		stop:       stop,
		restart:    slices.Concat(stop, []step{start}),
		running:    must("launchctl", "print", target).printing("state = running"),
		enabled:    must("test", "-e", path),
		log:        fileLog(log),
		installed:  path,
		definition: path,
	}
}

// checkReadableByDaemon returns an error if a file of the service is in a directory that macOS opens to a program only
// with the user's consent. A daemon has no way to ask for that consent.
func checkReadableByDaemon(s service) error {
	for _, path := range s.paths() {
		for _, name := range []string{"Desktop", "Documents", "Downloads", "Library/Mobile Documents"} {
			dir := resolve(s.home) + "/" + name
			if strings.HasPrefix(strings.ToLower(resolve(path)), strings.ToLower(dir)+"/") { // names ignore case
				return fmt.Errorf("%w: macOS does not let a service read %s, because it is in %s: move the program to "+
					"/usr/local/bin, or a cluster's directory to %s", events.ErrConfig, resolve(path), name, s.home)
			}
		}
	}
	return nil
}

// resolve follows the links in a path, if it exists.
func resolve(path string) string {
	if target, err := filepath.EvalSymlinks(path); err == nil {
		return target
	}
	return path
}
