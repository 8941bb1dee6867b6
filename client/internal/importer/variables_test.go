package importer_test

import (
	"fmt"
	"strings"
	"testing"

	"dht/client"
)

func TestRead_EnvReferences(t *testing.T) {
	const kept = " ?kept a $ in line 1 as text, .* single quotes"
	const unknown = "!bad request: line 2: this line has a reference that cannot be expanded"
	const bare = "!bad request: line 2: this line has $ before a name that the file sets"
	checkReads(t, client.ReadOptions{}, map[string]string{
		"A=1\nB=\"${A}\"\nC=<${B}${A}> # ${D}":   "A=1 B=1 C=<11>",
		"A=1\nA=${A}2\nB=${A}":                   "A=1 A=12 B=12",
		"a.b=\nB=x${a.b}y":                       "a.b= B=xy",
		"A='${A} $B'\nB=${A}":                    "A=${A} $B B=${A} $B",
		"A=1\n" + `B="\t\${A} \\${A}\q${A}"`:     "A=1 B=\t${A} \\1\\q1",
		"A=1\n" + `B='${A}'"${A}"'${A}'`:         "A=1 B=${A}1${A}",
		"A=1\n" + `B="{"a":"${A}"}"`:             `A=1 B={"a":"1"}`,
		"A=1\n" + `B='it\'s ${A}'`:               "A=1 B=it's ${A}",
		"A=1\nB='it's ${A}'":                     "A=1 B=it's ${A}",
		"A=1\n" + `B=C:\x\${A}`:                  `A=1 B=C:\x\1`,
		"A=1\nB=\"one \\\r\ntwo\r\n${A}\"\r\nC=": "A=1 B=one two\n1 C=",

		"A=$B/x\nC=$B": "A=$B/x C=$B" + kept + " ?kept a $ in line 2 .* single quotes",
		"A=pa$word)}":  "A=pa$word)}" + kept,
		"A=pa$$Ax":     "A=pa$$Ax" + kept,
		"A=)}a$(b${c":  "A=)}a$(b${c" + kept,
		`A='$B'`:       "A=$B",
		`A="\$B"`:      "A=$B",
		`A=5$`:         "A=5$",
		`A=$2y$10$`:    "A=$2y$10$",
		`A=1 # or $B`:  "A=1",

		"A=1\nB=${C}\nC=2":      unknown,
		"A=1\nB=${B}":           unknown,
		"A=1\nB=${}":            unknown,
		"A=1\nB=\"x ${A:-2}\"":  unknown,
		"A=1\nB=${C:-${A}}":     unknown,
		"A=1\nB=$${A}":          unknown,
		"A=1\nB=$(id)":          unknown,
		"A=1\nB=$A/x":           bare,
		"A=1\nB=\"$C\"\nC=2":    bare,
		"A=1\nPATH=$PATH:/more": bare,
	})

	// A line must not get the value that a skipped line was to replace.
	checkReads(t, client.ReadOptions{AllowIncomplete: true}, map[string]string{
		"A=1\nA=${X}\nB=${A}\nC=3": "C=3 ?skipped line 2, .* ?skipped line 3, .* keep the text",
	})
}

func TestRead_EnvReferencesAreBounded(t *testing.T) {
	doubling := "A=12345678\n" + strings.Repeat("A=${A}${A}\n", 60)
	large := fmt.Sprintf("A=%s\n", strings.Repeat("x", 1<<10)) + strings.Repeat("A=${A}${A}\n", 9) // 512 KiB
	checkReads(t, client.ReadOptions{Format: "env", AllowIncomplete: true}, map[string]string{
		doubling: `!bad request: line 18: the value of "A" is 1048576 bytes long`,
		large + "B=" + strings.Repeat("${A}", 100): "!bad request: line 11: the references expand to more than 16 MiB",
		large + strings.Repeat("B=${A}\n", 100):    "!bad request: line 41: the references expand to more than 16 MiB",
	})
}

func TestRead_ReferencesInOtherFormats(t *testing.T) {
	const refused = "!bad request: line 3: this line has "
	checkReads(t, client.ReadOptions{Format: "ini", Flatten: true}, map[string]string{
		"[s]\na = 1\nb = ${a}":                refused,
		"[s]\na = 1\nb = \"${s:a}\"":          refused,
		"[s]\na = 1\n" + `b = "\"${a}\""`:     refused,
		"[s]\na = 1\nb = x\n  ${a}":           refused,
		"[s]\na = 1\nb = %(a)s/x":             refused,
		"[DEFAULT]\na = 1\n[s]\nb = %(a)s":    "!bad request: line 4: this line has a reference",
		"[s]\na = 1\nb = '${a}' ; ${a}":       "s/a=1 s/b=${a}",
		"[s]\nname = %(name)s %(asctime)s $a": "s/name=%(name)s %(asctime)s $a",
	})
	checkReads(t, client.ReadOptions{Format: "properties"}, map[string]string{
		"a=1\n\nb=${a}":       refused,
		"a=1\n\nb=x\\\n ${a}": refused,
		"a=1\n\nb=C:\\\\${a}": refused,
		`b=\${a} $a ${`:       "b=${a} $a ${",
	})
}
