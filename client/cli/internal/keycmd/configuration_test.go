package keycmd

import (
	"os/exec"
	"runtime"
	"strings"
	"testing"

	"dht/client"
	"dht/client/cli/internal/environ"
	"dht/nodes/nodetest/needs"
)

var awkwardValues = []string{"", " a ", "'", "''", `'\''`, `"`, `\`, `a\nb`, "$(echo no) `echo no` $HOME !!", "a #b",
	"a\r\nb\r", "\n\nB=c\n", "'\r\n'", "\x1b[1m\t\ufeff“é”", `{"a":"it's"}`,
	"a,key,value,b", "x\nkey,value\na,b\n", ";", "it's!", "it's\nB=c", `it's \n "\`, "it's\\\n", "it's `echo no`",
	"it's $HOME", "it's\nkey,value\na,b\n", "${A} $A ${Z:-x}", "it's ${A}\r\n$Z", "a\n\ufeffb"}

func configurationOf(t *testing.T, pairs ...string) *configuration {
	t.Helper()
	c := &configuration{environ.Config{Prefix: "blog/"}}
	for i := 0; i < len(pairs); i += 2 {
		if err := c.Add(client.Item{Key: []byte("blog/" + pairs[i]), Value: []byte(pairs[i+1])}); err != nil {
			t.Fatal(err)
		}
	}
	return c
}

func TestConfiguration_ReadsBack(t *testing.T) {
	check := func(format string, pairs ...string) {
		c := configurationOf(t, pairs...)
		if text, err := c.encode(format); err != nil || !c.readsBack(text) {
			t.Errorf("%q as %s: got %q, %v", pairs, format, text, err)
		}
	}
	for _, format := range []string{formatEnv, formatJSON} {
		check(format)
		for _, value := range awkwardValues {
			check(format, "Z", value, "A", value)
		}
		for _, name := range []string{"key", "KEY", "key64", "sep", "export", "dht_dump_incomplete"} {
			check(format, name, "true", "value", "b")
		}
	}
	check(formatJSON, "db/host", "\xff\x00", "\xfe", "")
}

func TestConfiguration_ShellReadsLiterally(t *testing.T) {
	if runtime.GOOS == "windows" {
		t.Skip("needs a POSIX shell")
	}
	needs.Programs(t, "sh", "bash")
	for _, value := range awkwardValues {
		text, err := configurationOf(t, "A", value).encode(formatEnv)
		if err != nil {
			t.Fatal(err)
		}
		for _, shell := range []string{"sh", "bash"} {
			got, err := exec.Command(shell, "-c", string(text)+`printf %s "$A"`).CombinedOutput()
			if err != nil || string(got) != value {
				t.Errorf("%s: got %q, %v; want %q", shell, got, err, value)
			}
		}
	}
}

func TestConfiguration_Variables(t *testing.T) {
	accepts := func(name, value string, allowed ...string) bool {
		c := configurationOf(t, name, value)
		c.Allowed = allowed
		_, err := c.encode(formatEnv)
		return err == nil
	}
	for name := range strings.FieldsSeq(`PATH path LD_PRELOAD DYLD_INSERT_LIBRARIES BASH_ENV ENV PS4 RANDOM OPTIND
		NODE_OPTIONS PYTHONPATH PERL5OPT RUBYOPT JAVA_TOOL_OPTIONS _JAVA_OPTIONS GIT_SSH_COMMAND`) {
		if accepts(name, "x", "OTHER") || !accepts(name, "x", name) {
			t.Errorf("%s must be accepted exactly if it is allowed", name)
		}
	}
	for name := range strings.FieldsSeq("NODE_ENV DB_PATH LDAP_URL PYTHONUNBUFFERED GIT_COMMIT CORS_ORIGIN _x1") {
		if !accepts(name, "x") {
			t.Errorf("%s is refused", name)
		}
	}
	for _, name := range []string{"1A", "db/host", "a-b", "A=B", "A\n", "é"} {
		if accepts(name, "x", name) {
			t.Errorf("the name %q is accepted", name)
		}
	}
	if accepts("A", "\x00") || accepts("A", "\xff") {
		t.Error("a binary value is accepted")
	}
}

func TestConfiguration_Apostrophes(t *testing.T) {
	for value, want := range map[string]string{
		`Ann's #1!`: `"Ann's #1!"`,
		`Ann's "a"`: `"Ann's \"a\""`,
		`Ann's $A`:  `'Ann'\''s $A'`,
		`Ann's €"`:  `'Ann'\''s €"'`,
	} {
		if got, err := configurationOf(t, "A", value).encode(formatEnv); err != nil || string(got) != "A="+want+"\n" {
			t.Errorf("got %q, %v; want A=%s", got, err, want)
		}
	}
}
