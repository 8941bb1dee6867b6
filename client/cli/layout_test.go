package cli_test

import (
	"encoding/json"
	"errors"
	"io"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"testing"
)

// allowed says which of our packages each package may import: nothing imports
// upward. A package that is not listed here may not exist. Tests of packages from
// client on may import client/cli/host, which runs whole nodes, too. Every package may import events/safefile.
var allowed = map[string][]string{
	"dht":                       {"dht/client/cli"},
	"dht/events":                {"dht/events/jsontext"},
	"dht/events/jsontext":       {},
	"dht/events/safefile":       {},
	"dht/events/shellword":      {},
	"dht/events/textfile":       {},
	"dht/events/uptime":         {},
	"dht/events/link":           {"dht/events/cutoff"},
	"dht/events/cutoff":         {"dht/events", "dht/events/uptime"},
	"dht/events/presence":       {"dht/events"},
	"dht/events/quorum":         {"dht/events"},
	"dht/broker":                {},
	"dht/broker/network":        {},
	"dht/configs":               {"dht/events", "dht/events/textfile", "dht/nodes/access", "dht/nodes/placement"},
	"dht/configs/certs":         {},
	"dht/configs/certs/renewal": {"dht/configs/certs", "dht/events", "dht/nodes/settings"},
	"dht/configs/setup": {"dht/configs/remembered",
		"dht/configs", "dht/configs/certs", "dht/events", "dht/nodes/access",
		"dht/nodes/placement"},
	"dht/nodes": {"dht/nodes/history/timeline",
		"dht/events", "dht/events/link", "dht/nodes/feed", "dht/nodes/members", "dht/nodes/placement",
		"dht/nodes/reconcile", "dht/events/cutoff", "dht/events/intent"},
	"dht/nodes/reconcile":     {"dht/events"},
	"dht/nodes/history":       {"dht/events"},
	"dht/nodes/settings":      {"dht/events", "dht/nodes/access"},
	"dht/configs/remembered":  {"dht/nodes/access", "dht/configs", "dht/events", "dht/nodes/settings"},
	"dht/nodes/feed":          {"dht/events", "dht/nodes/placement"},
	"dht/nodes/feed/natsfeed": {"dht/events", "dht/events/uptime", "dht/nodes/feed", "dht/nodes/placement"},
	"dht/nodes/invite":        {"dht/events", "dht/nodes/access", "dht/nodes/placement", "dht/nodes/tcp/resp"},
	"dht/nodes/access":        {"dht/events"},
	"dht/nodes/members": {"dht/events/link",
		"dht/events", "dht/events/presence", "dht/events/quorum", "dht/nodes/placement"},
	"dht/nodes/placement": {"dht/events", "dht/events/textfile"},
	"dht/nodes/store": {"dht/nodes/history/timeline",
		"dht/events", "dht/nodes/store/index", "dht/nodes/store/segment",
		"dht/nodes/history", "dht/nodes/store/archive", "dht/nodes/store/disk"},
	"dht/nodes/store/archive":    {"dht/events", "dht/nodes/history", "dht/nodes/store/segment"},
	"dht/nodes/store/disk":       {},
	"dht/nodes/store/index":      {"dht/events", "dht/nodes/store/segment"},
	"dht/nodes/store/segment":    {"dht/events", "dht/events/jsontext"},
	"dht/nodes/store/stream":     {"dht/events", "dht/events/uptime", "dht/nodes/store", "dht/nodes/store/segment"},
	"dht/nodes/store/storetest":  {"dht/events", "dht/nodes/store"},
	"dht/events/intent":          {"dht/events"},
	"dht/nodes/history/timeline": {"dht/nodes/history"},
	"dht/nodes/history/replay": {"dht/events", "dht/events/intent", "dht/nodes/history",
		"dht/nodes/placement"},
	"dht/nodes/bus": {"dht/events/link",
		"dht/events", "dht/nodes", "dht/nodes/access", "dht/nodes/coordinator",
		"dht/nodes/bus/inbox", "dht/nodes/feed", "dht/nodes/feed/natsfeed", "dht/nodes/members", "dht/nodes/placement"},
	"dht/nodes/heal": {"dht/nodes/settings",
		"dht/events", "dht/events/presence", "dht/nodes", "dht/nodes/placement", "dht/nodes/store/disk"},
	"dht/nodes/bus/inbox": {"dht/events", "dht/events/link"},
	"dht/nodes/repair": {"dht/events/link", "dht/nodes/reconcile",
		"dht/events", "dht/events/quorum", "dht/nodes", "dht/nodes/placement"},
	"dht/nodes/coordinator": {"dht/events/cutoff", "dht/events/intent", "dht/events/link", "dht/nodes/members",
		"dht/events", "dht/events/quorum", "dht/nodes", "dht/nodes/placement"},
	"dht/nodes/redis": {"dht/nodes/redis/collection", "dht/events/link", "dht/nodes/redis/database",
		"dht/events", "dht/events/quorum", "dht/nodes", "dht/nodes/access", "dht/nodes/coordinator",
		"dht/nodes/members", "dht/nodes/placement", "dht/nodes/redis/command", "dht/nodes/redis/lua", "dht/nodes/tcp",
		"dht/nodes/redis/glob", "dht/nodes/redis/pubsub", "dht/nodes/tcp/mux", "dht/nodes/tcp/resp", "dht/nodes/txn"},
	"dht/nodes/redis/database": {},
	"dht/nodes/redis/local":    {},
	"dht/nodes/redis/glob":     {},
	"dht/nodes/redis/pubsub": {"dht/nodes/redis/database",
		"dht/events", "dht/nodes/feed", "dht/nodes/redis/command", "dht/nodes/redis/glob",
		"dht/nodes/tcp/resp"},
	"dht/nodes/redis/collection": {"dht/events/jsontext"},
	"dht/nodes/redis/command": {"dht/nodes/redis/collection", "dht/nodes/redis/glob", "dht/nodes/redis/database",
		"dht/events", "dht/nodes", "dht/nodes/coordinator", "dht/nodes/tcp/resp", "dht/nodes/txn"},
	"dht/nodes/redis/redistest": {"dht/nodes", "dht/nodes/access", "dht/nodes/coordinator", "dht/nodes/redis",
		"dht/nodes/redis/pubsub", "dht/nodes/tcp"},
	"dht/nodes/tcp": {"dht/events/link",
		"dht/events", "dht/nodes", "dht/nodes/access", "dht/nodes/coordinator", "dht/nodes/tcp/mux",
		"dht/nodes/tcp/resp"},
	"dht/nodes/txn": {"dht/events/cutoff", "dht/events", "dht/nodes", "dht/nodes/coordinator"},
	"dht/nodes/tcp/mux": {"dht/events/link",
		"dht/events", "dht/nodes/tcp/resp"},
	"dht/nodes/tcp/resp":  {},
	"dht/nodes/redis/lua": {"dht/nodes/tcp/resp"},
	"dht/nodes/nodetest": {"dht/events", "dht/events/quorum", "dht/nodes", "dht/nodes/coordinator", "dht/nodes/nodetest/needs",
		"dht/nodes/placement", "dht/nodes/store/storetest"},
	"dht/nodes/nodetest/sim": {"dht/nodes/history/timeline",
		"dht/nodes/history", "dht/nodes/history/replay",
		"dht/events/cutoff", "dht/events/link", "dht/nodes/reconcile",
		"dht/events", "dht/events/quorum", "dht/nodes", "dht/nodes/coordinator",
		"dht/nodes/members", "dht/nodes/placement", "dht/nodes/repair", "dht/nodes/txn", "dht/nodes/heal"},
	"dht/nodes/nodetest/chaos":  {},
	"dht/nodes/nodetest/hosts":  {},
	"dht/nodes/nodetest/needs":  {},
	"dht/client/internal/lease": {"dht/events"},
	"dht/client/internal/importer": {"dht/events", "dht/events/jsontext",
		"dht/events/textfile"},
	"dht/client/internal/transport": {"dht/events", "dht/events/cutoff", "dht/events/link", "dht/nodes/access",
		"dht/nodes/bus/inbox", "dht/nodes/placement", "dht/nodes/tcp/mux", "dht/nodes/tcp/resp"},
	"dht/client": {"dht/configs/certs", "dht/client/internal/transport", "dht/events/cutoff", "dht/events/link",
		"dht/client/internal/importer", "dht/client/internal/lease", "dht/events", "dht/events/presence", "dht/events/quorum",
		"dht/events/uptime", "dht/nodes/feed", "dht/nodes/feed/natsfeed",
		"dht/client/internal/past", "dht/nodes/history", "dht/nodes/history/replay",
		"dht/nodes/access", "dht/nodes/bus/inbox", "dht/nodes/placement", "dht/nodes/tcp/mux", "dht/nodes/tcp/resp"},
	"dht/client/internal/past": {"dht/nodes/history/timeline", "dht/events", "dht/events/link", "dht/nodes/history"},
	"dht/client/restore":       {"dht/client", "dht/client/internal/past", "dht/events"},
	"dht/client/bench":         {"dht/events", "dht/client", "dht/nodes/tcp/resp"},
	"dht/client/monitor":       {"dht/events", "dht/client"},
	"dht/client/monitor/top":   {"dht/events", "dht/client", "dht/client/monitor"},
	"dht/client/monitor/web": {"dht/events/link",
		"dht/events", "dht/client", "dht/client/monitor", "dht/client/restore", "dht/nodes/access"},
	"dht/client/cli/host": {"dht/nodes/redis/local",
		"dht/configs/certs/renewal", "dht/events/link",
		"dht/nodes/heal", "dht/nodes/store/disk",
		"dht/broker", "dht/client", "dht/client/monitor", "dht/client/monitor/web", "dht/configs",
		"dht/configs/setup", "dht/configs/certs", "dht/events", "dht/events/uptime", "dht/nodes/members",
		"dht/configs/remembered", "dht/events/quorum", "dht/nodes/settings",
		"dht/nodes", "dht/nodes/access", "dht/nodes/bus", "dht/nodes/coordinator",
		"dht/nodes/placement", "dht/nodes/repair",
		"dht/nodes/store", "dht/nodes/store/stream", "dht/nodes/redis", "dht/nodes/tcp",
		"dht/nodes/invite", "dht/nodes/history"},
	"dht/client/embedded": {"dht/client", "dht/client/cli/host", "dht/configs", "dht/events", "dht/nodes/members"},
	"dht/client/dhttest":  {"dht/client", "dht/client/embedded", "dht/configs", "dht/events", "dht/nodes/nodetest/needs"},
	"dht/client/cli/doctor": {"dht/configs/certs/renewal",
		"dht/configs/remembered",
		"dht/nodes/store/disk", "dht/configs/certs",
		"dht/client", "dht/client/monitor", "dht/configs", "dht/events",
		"dht/nodes/members"},
	"dht/client/cli/host/hosttest":     {"dht/client/cli/host", "dht/configs", "dht/events", "dht/nodes/nodetest/needs"},
	"dht/client/cli/shell":             {},
	"dht/client/cli/term":              {},
	"dht/client/cli/internal/usertime": {"dht/events"},
	"dht/client/cli": {"dht/client/cli/internal/usertime",
		"dht/client/cli/internal/app", "dht/client/cli/internal/benchcmd",
		"dht/client/cli/internal/clustercmd", "dht/client/cli/internal/keycmd", "dht/client/cli/internal/nodecmd",
		"dht/client/cli/internal/upcmd", "dht/client/cli/shell", "dht/client/cli/term", "dht/events",
		"dht/events/textfile", "dht/client/cli/internal/lockcmd", "dht/client/cli/internal/servicecmd"},
	"dht/client/cli/internal/servicecmd": {"dht/nodes/redis/local",
		"dht/client", "dht/client/cli/internal/app", "dht/configs", "dht/events",
		"dht/nodes/placement"},
	"dht/client/cli/internal/app": {"dht/nodes/redis/local",
		"dht/client", "dht/client/cli/doctor", "dht/client/cli/shell",
		"dht/client/cli/term", "dht/configs", "dht/configs/certs", "dht/events", "dht/events/textfile",
		"dht/configs/remembered", "dht/nodes/invite", "dht/nodes/settings"},
	"dht/client/cli/internal/benchcmd": {"dht/broker", "dht/client", "dht/client/bench",
		"dht/client/cli/internal/app", "dht/client/cli/internal/proc", "dht/configs", "dht/events"},
	"dht/client/cli/internal/clustercmd": {"dht/configs/remembered",
		"dht/nodes/heal", "dht/nodes/settings", "dht/nodes/store/disk",
		"dht/client", "dht/client/cli/internal/app", "dht/client/cli/term",
		"dht/client/monitor", "dht/client/monitor/top", "dht/configs", "dht/events", "dht/nodes/placement",
		"dht/client/cli/internal/proc", "dht/configs/certs",
		"dht/configs/setup", "dht/nodes/access", "dht/nodes/invite", "dht/nodes/settings"},
	"dht/client/cli/internal/environ": {},
	"dht/client/cli/internal/keycmd": {"dht/nodes/store/disk", "dht/nodes/placement",
		"dht/client/cli/internal/usertime", "dht/client/monitor",
		"dht/nodes/redis/collection",
		"dht/client/cli/internal/environ", "dht/client/cli/internal/proc",
		"dht/client/internal/importer", "dht/client/internal/past",
		"dht/client/cli/shell", "dht/client/restore", "dht/nodes/history",
		"dht/client", "dht/client/cli/host", "dht/client/cli/internal/app",
		"dht/client/cli/term", "dht/configs", "dht/events", "dht/events/textfile", "dht/nodes/coordinator",
		"dht/nodes/placement", "dht/nodes/store"},
	"dht/client/cli/internal/lockcmd": {"dht/client", "dht/client/cli/internal/app", "dht/client/cli/internal/proc",
		"dht/client/cli/term", "dht/client/internal/lease", "dht/events", "dht/events/uptime"},
	"dht/client/cli/internal/nodecmd": {"dht/client/monitor",
		"dht/nodes/redis/local", "dht/nodes/redis/database",
		"dht/configs/certs/renewal",
		"dht/client/cli/internal/servicecmd",
		"dht/broker", "dht/client", "dht/client/cli/doctor", "dht/client/cli/host",
		"dht/client/cli/internal/app", "dht/client/cli/term", "dht/configs", "dht/configs/setup", "dht/events",
		"dht/configs/certs", "dht/configs/remembered",
		"dht/events/textfile", "dht/nodes/access", "dht/nodes/members", "dht/nodes/placement", "dht/nodes/store",
		"dht/nodes/store/stream", "dht/nodes/settings", "dht/nodes/store/disk",
		"dht/nodes/invite"},
	"dht/client/cli/internal/proc": {},
	"dht/client/cli/internal/upcmd": {"dht/client", "dht/client/cli/internal/app", "dht/client/cli/internal/proc",
		"dht/client/cli/shell", "dht/client/cli/term", "dht/configs", "dht/events", "dht/events/textfile"},
}

// libraries says who may import a module that shapes the architecture.
var libraries = map[string][]string{
	"github.com/nats-io/nats-server/": {"dht/broker"},
	"github.com/nats-io/nats.go": {"dht/broker", "dht/nodes/bus", "dht/nodes/store/stream", "dht/client",
		"dht/nodes/feed/natsfeed", "dht/nodes/bus/inbox", "dht/client/bench", "dht/client/monitor", "dht/client/cli/internal/app",
		"dht/client/cli/internal/clustercmd", "dht/client/cli/internal/nodecmd", "dht/client/cli/host",
		"dht/client/cli/host/hosttest", "dht/client/embedded", "dht/client/internal/transport"},
	"github.com/spf13/": {"dht/client/cli", "dht/client/cli/internal/app", "dht/client/cli/internal/benchcmd",
		"dht/client/cli/internal/clustercmd", "dht/client/cli/internal/keycmd", "dht/client/cli/internal/nodecmd",
		"dht/client/cli/internal/lockcmd", "dht/client/cli/internal/servicecmd", "dht/client/cli/internal/upcmd"},
	"charm.land/": {"dht/client/cli/internal/clustercmd", "dht/client/cli/term", "dht/client/monitor/top"},
	"github.com/charmbracelet/": {"dht/client/cli/internal/clustercmd", "dht/client/cli/term",
		"dht/client/monitor/top"},
	"github.com/peterh/":     {"dht/client/cli/shell"},
	"github.com/pelletier/":  {"dht/configs", "dht/client/internal/importer"},
	"github.com/prometheus/": {"dht/client/monitor/web"},
}

type pkg struct {
	ImportPath string
	Imports    []string
	Doc        string
}

// goList asks the go command once for all tests.
var goList = sync.OnceValues(exec.Command("go", "list", "-json=ImportPath,Imports,Doc", "dht/...").Output)

func packages(t *testing.T) (list []pkg) {
	t.Helper()
	out, err := goList()
	if err != nil {
		t.Fatalf("go list: %v", err)
	}
	for in := json.NewDecoder(strings.NewReader(string(out))); ; {
		var p pkg
		if err := in.Decode(&p); errors.Is(err, io.EOF) {
			return list
		} else if err != nil {
			t.Fatal(err)
		}
		list = append(list, p)
	}
}

func TestLayout_NothingImportsUpward(t *testing.T) {
	list := packages(t)
	if len(list) < 10 {
		t.Fatalf("only %d packages found", len(list))
	}
	for _, p := range list {
		mayImport, known := allowed[p.ImportPath]
		if !known {
			t.Errorf("package %s has no place in the layout", p.ImportPath)
		}
		for _, imported := range p.Imports {
			ours := imported == "dht" || strings.HasPrefix(imported, "dht/")
			isCommon := imported == "dht/events/safefile" || imported == "dht/events/shellword"
			if ours && !isCommon && !slices.Contains(mayImport, imported) {
				t.Errorf("%s may not import %s", p.ImportPath, imported)
			}
		}
	}
}

func TestLayout_FloorsStayOnTheGround(t *testing.T) {
	for _, p := range packages(t) {
		for _, imported := range p.Imports {
			for library, users := range libraries {
				if strings.HasPrefix(imported, library) && !slices.Contains(users, p.ImportPath) {
					t.Errorf("%s may not import %s", p.ImportPath, imported)
				}
			}
			foreign := strings.Contains(strings.Split(imported, "/")[0], ".")
			floor := p.ImportPath == "dht/events" || p.ImportPath == "dht/events/quorum" ||
				p.ImportPath == "dht/nodes/tcp/resp" || p.ImportPath == "dht/nodes"
			if floor && foreign && imported != "github.com/google/uuid" {
				t.Errorf("%s imports %s: the standard library and uuid only", p.ImportPath, imported)
			}
		}
	}
}

func TestLayout_EveryPackageSaysWhatItIs(t *testing.T) {
	for _, p := range packages(t) {
		if len(p.Doc) < 40 {
			t.Errorf("%s has no package comment worth the name: %q", p.ImportPath, p.Doc)
		}
	}
}
