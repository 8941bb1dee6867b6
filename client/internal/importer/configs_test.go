package importer_test

import (
	"strings"
	"testing"

	"dht/client"
)

func TestRead_TOML(t *testing.T) {
	checkReads(t, client.ReadOptions{Name: "app.toml", Flatten: true}, map[string]string{
		"city = \"K\\u00f6ln\"\nl = [\n  'a', # c\n  'b',\n]\n": "city=Köln l/0=a l/1=b",
		"v = 1.10\nn = 1_000\nh = 0xff\nf = -inf\nok = true":    "v=1.10 n=1000 h=255 f=-inf ok=true",
		"d = 2026-01-31\nt = 2026-01-31 07:00:00Z\ne = ''":      "d=2026-01-31 t=2026-01-31 07:00:00Z e=",
		"[db]\r\nx.y = 1\r\nz = {a = [{b = 2}]}\r\n":            "db/x/y=1 db/z/a/0/b=2",
		"[[s]]\na = 1\n[s.t]\nb = 2\n[[s]]\na = 3\n":            "s/0/a=1 s/0/t/b=2 s/1/a=3",
		"key = 'k'\nvalue = '''\n1\n2'''":                       "key=k value=1\n2",
		"a = 1\n[empty]\n":                                      `a=1 ?skipped "empty", which is null or empty`,
		`{"a":1}`:                                               "a=1",

		"a = 1\nb = word\n": "!bad request: line 2: invalid TOML",
		"a = 1\na = 2\n":    "!bad request: line .*: invalid TOML",
		"a = “x”\n":         "!bad request: line 1: invalid TOML: found “",
	})
	checkReads(t, client.ReadOptions{Format: "toml"}, map[string]string{
		"t = {" + strings.Repeat("k = 1, ", 20_000) + "z = 1}": "!bad request: .* at most 20000 keys",
	})
	checkReads(t, client.ReadOptions{Format: "toml"}, map[string]string{"[db]\na = 1": "!bad request: .* --flatten"})
}

func TestRead_INI(t *testing.T) {
	const comment = " ?read the end of line 1 as a comment; quote a value that contains ; or # after a space"
	checkReads(t, client.ReadOptions{Name: "app.ini", Flatten: true}, map[string]string{
		"delay = 5 ; minutes\nb = x # y\n":                   "delay=5 b=x" + comment,
		"; c\r\n[ db ] ; c\r\nmy host: h\r\n[x]\r\ne =\r\n":  "db/my host=h x/e=",
		"a = \"1 ; 2\" ; c\nb = x;y\nc = #fff\nd = C:\\t\\n": `a=1 ; 2 b=x;y c=#fff d=C:\t\n`,
		"[a]\n\tx = 1\n\ty = http://h?q=1\n":                 "a/x=1 a/y=http://h?q=1",
		"needs =\n  a>=1\n  b\nn = one\n  two\n":             "needs=a>=1\nb n=one\ntwo",
		"a\u00a0= 1":                                         "a=1",
		"[s]\nflag\na=1":                                     "!bad request: line 2: this line is not NAME=VALUE",

		"a = 1\n  b = 2\n": "!bad request: line 2: this line may be a setting",
		"a = 1\na = 2\n":   `!bad request: line 2: "a" appears twice`,
		"a = Room #5\n":    "!bad request: line 1: # may begin a comment",
		"a = x \\\ny\n":    `!bad request: line 1: \ may continue`,
		"a = \"x\n":        "!bad request: line 1: the quote is not closed",
		"[a\nb = 1\n":      "!bad request: line 1: this line is not the header",
	})
	checkReads(t, client.ReadOptions{Format: "ini"}, map[string]string{"[db]\na = 1": "!bad request: line 2: .* --flatten"})
}

func TestRead_TOMLAndINIAreNotEnv(t *testing.T) {
	checkReads(t, client.ReadOptions{}, map[string]string{
		"[db]\nhost = \"h\"\n":   "!bad request: line 1: this line begins a section: pass --format toml",
		"# c\n[db]\nhost = h\n":  "!bad request: line 2: this line begins a section: pass --format ini",
		"[[db]]\nhost = 1\n":     "!bad request: line 1: .* --format toml",
		"; note\nhost=h\n":       "!bad request: line 1: .* --format ini",
		"a = 1\nb = 5 ; min\n":   "!bad request: line 2: .* --format ini",
		"a = \"\\u00f6\"\n":      "!bad request: line 1: .* --format toml",
		"l=[\n'a',\n]\n":         "!bad request: line 2: .* --format toml",
		"L=[1,2]\nCMD=a ; b\n":   "L=[1,2] CMD=a ; b",
		"a = 1\nb.c = \"two\"\n": "a=1 b.c=two",
	})
	checkReads(t, client.ReadOptions{Format: "env"}, map[string]string{"b = 5 ; min\n": "b=5 ; min"})
}

func TestRead_Latin1Properties(t *testing.T) {
	checkReads(t, client.ReadOptions{Name: "de.properties"}, map[string]string{
		"city=K\xf6ln": "city=Köln ?the file is not UTF-8, and was read as Latin-1; --encoding names another encoding",
		"city=Köln":    "city=Köln",
		"price=5 \x80": "!bad request: line 1: it is not UTF-8, but perhaps windows-1252",
	})
}

func TestRead_JSONComments(t *testing.T) {
	const refused = "!bad request: line 1: JSON does not allow comments"
	checkReads(t, client.ReadOptions{}, map[string]string{
		"/* todo: more */\n{\"a\": 1}": refused,
		"// todo: more\n{\"a\": 1}":    refused,
		"//a=1\n{\"a\": 1}":            refused,
		"/*: index\n":                  "/*=index",
	})
}

func TestRead_ListsUseColumnNames(t *testing.T) {
	checkReads(t, client.ReadOptions{}, map[string]string{
		`[{"name":"a","value":1}]`:                                          "a=1",
		`[{"Setting":"a","VALUE":"1"},{"Setting":7,"VALUE":"2"}]`:           "a=1 7=2",
		`[{"key":"a","value":1,"ttl":60},{"key":"b","value":2,"ttl":null}]`: "a=1 b=2",
		"- {name: a, value: 1, note: x}\n- {name: b, value: 2, note: y}":    "a=1 b=2 ?skipped the field note",
		`{"name":"a","value":1}`:                                            "name=a value=1",

		`[{"name":"a","value":1,"ttl":"soon"}]`:                         `!bad request: line 1: invalid ttl: write`,
		`[{"id":1,"name":"a","value":1},{"id":2,"name":"a","value":2}]`: "!bad request: line 1: .* --key id ",
	})
}

// TestRead_NamesUnknownColumns checks that a refusal names what keeps name and value from being read as key and value.
func TestRead_NamesUnknownColumns(t *testing.T) {
	const refused = "!bad request: .* --key name .*; to store each value under its name, remove the "
	checkReads(t, client.ReadOptions{}, map[string]string{
		`[{"name":"a","value":1,"sticky":true},{"name":"b","value":2,"sticky":true}]`: refused + `field "sticky",`,
		`[{"name":"a","value":1,"tags":["x"]},{"name":"b","value":2,"tags":["y"]}]`:   refused + `field "tags",`,

		"- {name: a, value: 1, slot: x}\n- {name: b, value: 2, slot: x}": refused + `field "slot",`,
		"name,value,sticky\na,1,x\n":                                     refused + `column "sticky",`,
		"name,Region,value,note,slot\na,eu,1,x,y\n":                      refused + `columns "Region", "slot",`,
	})
}

func TestRead_WithoutHeader(t *testing.T) {
	columns := []string{"key", "value"}
	checkReads(t, client.ReadOptions{Columns: columns}, map[string]string{
		"sep=;\r\na;1,5\r\n":  "a=1,5",
		"sep=|\na|1\nb\n":     "a=1 !bad request: line 3: the row has a key and no value",
		"Key,Value\na,1\n":    "Key=Value a=1 ?the first row was read as data; if it is a header, leave out --columns",
		"a\t\"1\\n2\"\n":      "!bad request: line 1: .* --format escaped",
		"a\t\"\\\"x\\\"\"\n":  "!bad request: line 1: .* --format escaped",
		"a,\"\\xc3\\xb6\"\n":  "!bad request: line 1: .* --format escaped",
		"a,\"C:\\Windows\"\n": `a=C:\Windows`,
	})
	checkReads(t, client.ReadOptions{Columns: columns, Format: "csv"}, map[string]string{"a\t\"C:\\new\"\n": `a=C:\new`})
	checkReads(t, client.ReadOptions{Format: "escaped"}, map[string]string{
		"\"a\",\"K\\xc3\\xb6ln, \\\"x\\\"\"\n": `a=Köln, "x"`,
		"a\t\"\\q\"\n":                         "!bad request: line 1: .* no valid escape",
	})
	checkReads(t, client.ReadOptions{}, map[string]string{
		"a\t\"1\\n2\"\nb\t3\n":     "!bad request: line 1: .* --format escaped",
		"{u1}/name\tAnn\n":         "!bad request: line 1: .* --format escaped",
		"q=1\tx\nq=2\ty\n":         "!bad request: line 1: .* --format escaped",
		"A=1\t# one\n":             "A=1",
		"sep=|\nkey|value\na|1\n":  "a=1",
		"a\t1\nkey\tvalue\nz\t2\n": "!bad request: line 2: a line above this header looks like a row",
	})
}
