package doctor

import "fmt"

// A node takes a file for each client, each other node and each segment of its journal. With fewer than these it keeps
// off clients, or does not get far.
const (
	fewFiles    = 4096
	tooFewFiles = 256
)

// System checks what needs no cluster file: what the system allows a node.
func System(getenv func(string) string) (list []Finding) {
	if n, limited := openFiles(); limited {
		list = append(list, files(n))
	}
	if getenv("TERMUX_VERSION") != "" {
		list = append(list, Finding{"battery", Warn, "Android stops programs while the phone sleeps",
			"run termux-wake-lock, and let Termux use the battery without restriction in Android's settings"})
	}
	return list
}

func files(n uint64) Finding {
	f := Finding{"files", OK, fmt.Sprintf("a process may open %d files", n), ""}
	if n < fewFiles {
		f.Level, f.Do = Warn, fmt.Sprintf("ulimit -n %d before the node starts; LimitNOFILE= for systemd", 16*fewFiles)
	}
	if n < tooFewFiles {
		f.Level = Bad
	}
	return f
}
