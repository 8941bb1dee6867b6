package cli_test

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"dht/nodes/nodetest/needs"
)

// TestManual_OtherModule follows the start of docs/guides/go.md: another module imports the library from a Git
// repository, here a local one, and its program puts a key.
func TestManual_OtherModule(t *testing.T) {
	needs.Speed(t)
	needs.Time(t)
	t.Parallel()
	r := newReader(t)
	r.start(transcript{"dht up", "Ready."})
	home := t.TempDir()
	run := otherModules(t, home)
	run(repository(t, "."), `export GIT_DIR="$HOME/dht.git" GIT_WORK_TREE=.
git init -q -b main && git add . && git commit -q -m "the tree as it is"`)

	readme := repository(t, "docs/guides/go.md")
	steps, program := blocks(t, readme, "sh"), blocks(t, readme, "go")[0]
	run(home, strings.NewReplacer("HOST/PATH", "git.example/dht.git", "VERSION", "main").Replace(steps[0]))
	write(t, filepath.Join(home, "hello", "main.go"), r.ports.Replace(program))
	if out := run(filepath.Join(home, "hello"), steps[1]); !strings.HasSuffix(out, "stored on android\n") {
		t.Errorf("the program prints %q, want stored on android", out)
	}
}

// otherModules returns a function that runs a script with its own home directory and module cache. Git finds the
// repositories of git.example there, and the go command takes other modules from this machine's cache.
func otherModules(t *testing.T, home string) (run func(dir, script string) string) {
	t.Helper()
	write(t, filepath.Join(home, ".gitconfig"), "[url \"file://"+home+"/\"]\ninsteadOf = https://git.example/\n"+
		"[user]\nname = test\nemail = test@git.example\n")
	env := append(os.Environ(), "HOME="+home, "GOPRIVATE=git.example", "GOENV=off", "GOWORK=off",
		"GOCACHE="+goEnv(t, "GOCACHE"), "GOMODCACHE="+filepath.Join(home, "modules"),
		"GOFLAGS="+goEnv(t, "GOFLAGS")+" -modcacherw", // the same flags find the standard library in the cache
		"GOPROXY=file://"+goEnv(t, "GOMODCACHE")+"/cache/download,"+goEnv(t, "GOPROXY"))
	return func(dir, script string) string {
		t.Helper()
		cmd := exec.Command("sh", "-ec", script)
		cmd.Dir, cmd.Env = dir, env
		out, err := cmd.CombinedOutput()
		if err != nil {
			t.Fatalf("%s\n%v\n%s", script, err, out)
		}
		return string(out)
	}
}

// goEnv returns a setting of the go command.
func goEnv(t *testing.T, name string) string {
	t.Helper()
	out, err := exec.Command("go", "env", name).Output()
	if err != nil {
		t.Fatal(err)
	}
	return strings.TrimSpace(string(out))
}

func write(t *testing.T, path, text string) {
	t.Helper()
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
}
