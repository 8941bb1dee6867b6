package servicecmd

import (
	"fmt"
	"html"
	"strings"

	"dht/client/cli/internal/app"
)

// plistTemplate restarts the node at most every 30 s, because launchd cannot stop on a particular exit status.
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
	<key>RunAtLoad</key><true/>
	<key>KeepAlive</key><dict><key>SuccessfulExit</key><false/></dict>
	<key>ThrottleInterval</key><integer>30</integer>
	<key>ExitTimeOut</key><integer>30</integer>
	<key>Umask</key><integer>63</integer>
	<key>SoftResourceLimits</key><dict><key>NumberOfFiles</key><integer>65536</integer></dict>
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
	return fmt.Sprintf(plistTemplate, s.name(), html.EscapeString(s.user), &args, &env, html.EscapeString(log))
}

// launchd plans a daemon that runs as the user. An agent would need a login, and macOS may deny it the local network.
func launchd(s service) plan {
	path, target := "/Library/LaunchDaemons/"+s.name()+".plist", "system/"+s.name()
	logs, draft := s.home+"/Library/Logs", s.home+"/Library/Caches/"+s.name()+".plist"
	log, stop := logs+"/"+s.name()+".log", try("sudo", "launchctl", "bootout", target)
	return plan{
		check: []step{must("sudo", "true").orElse("run the command as an administrator, at a terminal")},
		install: []step{must("mkdir", "-p", logs), must("touch", log), writeFile{draft, plist(s, log), 0o600},
			must("sudo", "install", "-m", "644", "-o", "root", "-g", "wheel", draft, path), remove(draft),
			stop, must("sudo", "launchctl", "bootstrap", "system", path).retried()},
		uninstall: []step{stop, must("sudo", "rm", path)},
		installed: path,
		log:       []string{"tail", "-n", "20", log},
		restart:   []string{"sudo", "launchctl", "kickstart", "-k", target},
	}
}
