//go:build unix

package cli_test

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"dht/nodes/nodetest/needs"
)

// TestLoad_Suggestions follows the advice in each error of dht load, on the file that caused it.
func TestLoad_Suggestions(t *testing.T) {
	if testing.Short() {
		t.Skip("starts many processes")
	}
	t.Parallel()
	advice := regexp.MustCompile(`\w+ -dc FILE \| dht load -|--flatten|--allow-incomplete|` +
		`--encoding [\w-]+|--key ('.*?' |\S+)`)
	for name, tc := range map[string]struct{ text, compress, flags string }{
		"nested":        {text: `{"db":{"host":"h"}}`},
		"nested YAML":   {text: "app:\n  port: 8080\n", compress: "gzip"},
		"null":          {text: `{"a":null,"b":1}`},
		"records":       {text: `[{"ok":true,"tags":[],"user's id":1},{"ok":false,"tags":[1],"user's id":2}]`},
		"unknown field": {text: `{"key":"a","value":"b","type":"c"}`},
		"other columns": {text: ",Order no,price\n0,7,1.5\n"},
		"sparse column": {text: "note,id\nx,1\n,2\n"},
		"nested key":    {text: "key:\n  size: 2048\n"},
		"two key cases": {text: "ID,Id\n1,2\n", flags: "--key id"},
		"windows-1252":  {text: "key,value\nZ\xfcrich,1\n"},
		"UTF-16":        {text: "A\x00=\x001\x00\n\x00"},
		"failed dump":   {text: `{"dht_dump_incomplete":true,"error":"down"}`},
		"broken line":   {text: "A=1\nB 2\n"},
		"reference":     {text: "A=1\nB=${C}\n"},
		"row above":     {text: "a,1\nkey,value\nb,2\n", flags: "--format csv"},
		"only record":   {text: `[{"name":"a","value":1,"region":"eu"}]`},
		"xz":            {text: "A=1\n", compress: "xz"},
		"zstd":          {text: "key,value\na,1\n", compress: "zstd"},
		"bzip2":         {text: `{"a":"1"}`, compress: "bzip2"},
	} {
		t.Run(name, func(t *testing.T) {
			dir, noCluster := t.TempDir(), "NATS_URL=nats://"+needs.Addr(t)
			sh := func(script string) (string, error) {
				cmd := exec.Command("sh", "-c", script)
				cmd.Dir, cmd.Env = dir, append(os.Environ(), "GORACE=atexit_sleep_ms=0", noCluster)
				out, err := cmd.CombinedOutput()
				return string(out), err
			}
			if err := os.WriteFile(filepath.Join(dir, "FILE"), []byte(tc.text), 0o600); err != nil {
				t.Fatal(err)
			}
			if tc.compress != "" {
				needs.Programs(t, tc.compress)
				if out, err := sh(tc.compress + " -c FILE > packed && mv packed FILE"); err != nil {
					t.Fatal(err, out)
				}
			}
			message, err := sh("dht load --dry-run FILE " + tc.flags)
			command := advice.FindString(message)
			if err == nil || command == "" {
				t.Fatalf("no advice in %q, %v", message, err)
			}
			if strings.HasPrefix(command, "--") {
				command = "dht load FILE " + strings.TrimSuffix(command, ";")
			}
			if out, err := sh(command + " --dry-run"); err != nil {
				t.Errorf("after %q\n%s fails: %s", message, command, out)
			}
		})
	}
}
