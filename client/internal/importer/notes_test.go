package importer_test

import (
	"strings"
	"testing"

	"dht/client"
)

func TestRead_SkipsTheNotesOfADump(t *testing.T) {
	const before = "this is the cluster \"home\"\nas of 2026-03-01T14:30:00.000+01:00, 5m12s ago\n"
	const after = "resolved 1 key of unfinished transactions from this directory alone\ndumped 2 keys\n"
	for name, dump := range map[string]string{
		"a.jsonl": `{"key":"A","value":"1"}` + "\n" + `{"key":"B","value":"dumped 2 keys"}` + "\n",
		"a.json":  "{\n  \"A\": \"1\",\n  \"B\": \"dumped 2 keys\"\n}\n",
		"b.json":  `[{"key":"A","value":"1"},{"key":"B","value":"dumped 2 keys"}]` + "\n",
		"a.env":   "A=1\nB='dumped 2 keys'\n",
	} {
		for _, text := range []string{before + dump, dump + after, before + dump + strings.TrimSpace(after)} {
			for _, name := range []string{name, "-"} {
				o := client.ReadOptions{Name: name, Warn: func(w string) { t.Errorf("%s, %q: %s", name, text, w) }}
				got := summary(client.Read(strings.NewReader(strings.ReplaceAll(text, "\n", "\r\n")), o))
				if got != "A=1 B=dumped 2 keys" {
					t.Errorf("%s, %q: got %s", name, text, got)
				}
			}
		}
	}

	checkReads(t, client.ReadOptions{}, map[string]string{
		"A='x\ndumped 2 keys\n'\n":                                    "A=x\ndumped 2 keys\n",
		"warning: the dump is empty, because no keys were found.\r\n": "",
		"no key begins with \"blog/\"\n{}\n":                          "",
	})
}

func TestRead_RefusesOtherStrayLines(t *testing.T) {
	const note, item = "this is the cluster \"home\"\n", `{"key":"A","value":"1"}` + "\n"
	for _, stray := range []string{"dumped 2 keys, then failed", "as of yesterday", "not dumped 2 keys",
		"warning: the dump has only the keys of this login", "Connection to linux closed."} {
		got := summary(client.Read(strings.NewReader(note+item+stray+"\n"+item), client.ReadOptions{}))
		if !strings.Contains(got, "!bad request: line 3: ") {
			t.Errorf("%q: got %s, want an error in line 3", stray, got)
		}
	}
}

// Compiling a pattern or building a replacer takes dozens of allocations, and made a large file take minutes.
func TestRead_PreparesNothingForEachLine(t *testing.T) {
	const lines = 2000
	for _, line := range []string{"junk", "# comment", `A="b"`, `A='b\'c'`, `A=$'b'`} {
		text := "FIRST=1\n" + strings.Repeat(line+"\n", lines)
		if line[0] == '#' { // leading comments are searched for the header of a table
			text = strings.Repeat(line+"\n", lines) + "LAST=1\n"
		}

		allocations := testing.AllocsPerRun(1, func() {
			for _, err := range client.Read(strings.NewReader(text), client.ReadOptions{AllowIncomplete: true}) {
				if err != nil {
					t.Fatal(err)
				}
			}
		})
		if allocations > 15*lines {
			t.Errorf("%s: %.0f allocations for each line", line, allocations/lines)
		}
	}
}
