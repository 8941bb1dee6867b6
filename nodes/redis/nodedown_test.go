package redis_test

import (
	"bytes"
	"os"
	"regexp"
	"strings"
	"testing"
)

// At three copies, every command with keys gives the replies of a healthy cluster while any one node is down.
func TestNodeDown_EveryCommandWithKeys(t *testing.T) {
	t.Parallel()
	script, err := os.ReadFile("testdata/keyed.txt")
	if err != nil {
		t.Fatal(err)
	}

	healthy := clientOfNewCluster(t, 3)
	subcommands := regexp.MustCompile(`\w+\|\w+`).FindAllString(healthy.do("COMMAND"), -1)
	for _, name := range append(bulks(healthy.do("COMMAND LIST")), subcommands...) {
		name = strings.ToUpper(strings.ReplaceAll(name, "|", " "))
		hasKeys := strings.Contains(healthy.do("COMMAND GETKEYS "+name), "Invalid number of arguments")
		if hasKeys && !bytes.Contains(script, []byte("\n"+name+" ")) {
			t.Errorf("testdata/keyed.txt has no call of %s", name)
		}
	}

	want := healthy.replay("2", script)
	for _, line := range want {
		if strings.Contains(line, ` "-`) {
			t.Errorf("fails on a healthy cluster: %s", line)
		}
	}

	for down, entry := range map[string]string{"linux": "mac", "mac": "android", "android": "linux"} {
		s := clusterOf(t, 3)
		s.Stop(down)
		for i, got := range connect(t, s.addr(entry)).replay("2", script) {
			if got != want[i] {
				t.Errorf("with %s down:\n got %s\nwant %s", down, got, want[i])
			}
		}
	}
}
