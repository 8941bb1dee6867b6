package redis_test

import (
	"strings"
	"testing"
)

// COMMAND DOCS describes every command, in the format that redis-cli reads.
func TestCommand_Docs(t *testing.T) {
	v := connect(t, cluster(t).addr("linux"))
	v.want("COMMAND DOCS getrange nosuch", "*2\r\n$8\r\ngetrange\r\n*8\r\n$7\r\nsummary\r\n$25\r\nReturn a part of a value.\r\n"+
		"$5\r\nsince\r\n$5\r\n2.4.0\r\n$5\r\ngroup\r\n$6\r\nstring\r\n$9\r\narguments\r\n*3\r\n"+
		"*4\r\n$4\r\nname\r\n$3\r\nkey\r\n$4\r\ntype\r\n$3\r\nkey\r\n"+
		"*4\r\n$4\r\nname\r\n$5\r\nstart\r\n$4\r\ntype\r\n$6\r\nstring\r\n"+
		"*4\r\n$4\r\nname\r\n$3\r\nend\r\n$4\r\ntype\r\n$6\r\nstring\r\n")
	v.want("COMMAND DOCS nosuch", "*0\r\n")
	v.do("HELLO 3")
	for _, name := range bulks(v.do("COMMAND LIST")) {
		docs := v.do("COMMAND DOCS " + name)
		for _, part := range []string{"%1\r\n", "summary\r\n", "since\r\n", "group\r\n"} {
			if !strings.Contains(docs, part) {
				t.Errorf("the documentation of %s has no %q: %q", name, part, docs)
			}
		}
		if strings.Contains(docs, "$0\r\n") {
			t.Errorf("something is empty in the documentation of %s: %q", name, docs)
		}
	}
	for command, want := range map[string]string{
		"mset":   "+multiple\r\n",
		"set":    "$5\r\noneof\r\n",
		"getex":  "$10\r\npure-token\r\n",
		"client": "$11\r\nsubcommands\r\n",
	} {
		if got := v.do("COMMAND DOCS " + command); !strings.Contains(got, want) {
			t.Errorf("the documentation of %s has no %q: %q", command, want, got)
		}
	}
}

func TestCommand_GetKeys(t *testing.T) {
	v := connect(t, cluster(t).addr("linux"))
	v.want("COMMAND GETKEYS GET l1", "*1\r\n$2\r\nl1\r\n")
	v.want("COMMAND GETKEYS mset a 1 b 2", "*2\r\n$1\r\na\r\n$1\r\nb\r\n")
	v.want("COMMAND GETKEYS del a b c", "*3\r\n$1\r\na\r\n$1\r\nb\r\n$1\r\nc\r\n")
	v.want("COMMAND GETKEYS RENAME a b", "*2\r\n$1\r\na\r\n$1\r\nb\r\n")
	v.want("COMMAND GETKEYS PING", "-ERR The command has no key arguments\r\n")
	v.want("COMMAND GETKEYS get", "-ERR Invalid number of arguments specified for command\r\n")
	v.want("COMMAND GETKEYS nosuch a", "-ERR Invalid command specified\r\n")
}
