package importer_test

import (
	"strings"
	"testing"

	"dht/client"
)

func TestRead_RefusesWhatItWouldSkip(t *testing.T) {
	for _, test := range []struct{ format, text, refusal, rest string }{
		{"env", "A=1\nstray\n", "line 2: ", "A=1 ?skipped line 2, which is not NAME=VALUE"},
		{"env", "unset X\nA=1", "line 1: ", "A=1 ?skipped line 1, which is not NAME=VALUE"},
		{"env", "H=old\nB=2\nH=${X:-new}", "line 3: ", "B=2 ?skipped line 3.*the text"},
		{"env", "H=${X}\nH=new", "line 1: ", "H=new ?skipped line 1.*the text"},
		{"env", "A=${X}\nB=2\nC\nD=$B", "line 1: .* line 3, line 4 cannot be loaded either; ",
			"B=2 ?skipped line 1.*line 4.*text"},
		{"env", "A=1\n" + strings.Repeat("x\n", 21), "line 2: .* line 21, further lines cannot be loaded either; ", "A=1 .*line 22, .*VALUE"},
		{"ini", "[s]\nflag\na=1", "line 2: ", "s/a=1 ?skipped line 2, which is not NAME=VALUE"},
		{"ini", "set -a\na=1", "line 1: ", "a=1 ?skipped line 1, which is not NAME=VALUE"},
		{"ini", "a=${b}\nc=1", "line 1: ", "c=1 ?skipped line 1, which has a reference.*text"},
		{"properties", "a=1\nb\n", "line 2: ", "a=1 ?skipped line 2, which is not NAME=VALUE"},
		{"properties", "a=1\nb=${a}", "line 2: ", "a=1 ?skipped line 2, which has ${.*text"},
		{"tsv", "a\t1\nkey\tvalue\nz\t2\n", "line 2: ",
			"z=2 ?skipped what is above the header in line 2; if the table has no header, pass --columns"},
	} {
		o := client.ReadOptions{Format: test.format, Flatten: true}
		checkReads(t, o, map[string]string{test.text: "!bad request: " + test.refusal + ".*--allow-incomplete"})

		// --prune relies on Skipped.
		skipped := false
		o.Skipped = func() { skipped = true }
		o.AllowIncomplete = true
		checkReads(t, o, map[string]string{test.text: test.rest})
		if !skipped {
			t.Errorf("%q: Skipped was not called", test.text)
		}
	}

	checkReads(t, client.ReadOptions{Skipped: func() { t.Error("a line without a value counts as skipped") }},
		map[string]string{"set -a\nA=1\nexport A\nset +a\n": "A=1 ?skipped line 1.*line 3.*line 4.*VALUE"})
	checkReads(t, client.ReadOptions{}, map[string]string{
		"A=export B":             "A=export B",
		"a,b,c\nkey,value,KEY\n": "!bad request: line 2: two columns have the same name",
	})
}

func TestRead_PartialRows(t *testing.T) {
	const row = `{"name":"a","value":1}`
	const noName = `!bad request: line 1: this object has a value, but no field "name"`
	const noValue = "!bad request: line 1: .* has a name, but no value"
	const notRow = "!bad request: line 1: this object is not a name with .* --key name "
	for _, flatten := range []bool{false, true} {
		checkReads(t, client.ReadOptions{Flatten: flatten}, map[string]string{
			`[` + row + `,{"value":2}]`:            "a=1 " + noName,
			`[` + row + `,{"nmae":"b","Value":2}]`: "a=1 " + noName,
			`[{"value":2},` + row + `]`:            noName,
			"- value: 2\n":                         noName,
			`{"key":"a","value":1} {"value":2}`:    "a=1 " + noName,

			`[` + row + `,{"name":"b"}]`: "a=1 " + noValue,
			`[{"name":"b"},` + row + `]`: noValue,

			`[{"name":"a","value":1,"region":"eu"}]`:  notRow + `.* remove the field "region"`,
			`[` + row + `,{"name":"b","value":null}]`: "a=1 " + notRow,

			// These are dictionaries.
			`[{"name":"shop"},{"port":80}]`:           "name=shop port=80",
			`[{"port":80},` + row + `,{"host":"h"}]`:  "port=80 a=1 host=h",
			`{"key":"a","value":1} {"name":"shop"}`:   "a=1 name=shop",
			`[{"name":"shop"}] {"key":"a","value":1}`: "name=shop a=1",
			`{"port":80} {"value":2}`:                 "port=80 value=2",
		})
	}
}

// In the texts, ~ stands for a byte order mark.
func TestRead_JoinedFiles(t *testing.T) {
	const inLine = "!bad request: line 2: the line has a byte order mark"
	const other = "a=1 !bad request: line 3: another file seems to begin here"
	for _, test := range []struct{ name, text, want string }{
		{"a.csv", "~key,value\r\na,1\r\n~key,value\r\nb,2\r\n", "a=1 b=2"},
		{"a.csv", "~Name; Value\na; 1\n~~\"name\"; Value\nb; 2\n~", "a=1 b=2"},
		{"a.csv", "key,value\na,1\nkey ,value\nb,2\n", "a=1 b=2 ?skipped line 3, which repeats the header"},
		{"a.csv", "key,value\na,\"1\n~2\"\nname,Ann\nb,value\n", "a=1\n~2 name=Ann b=value"},
		{"a.csv", "key,value\nname,\nkey,note\n", "name= key=note"},
		{"a.csv", "key,value\na,1\nvalue,key\n2,b\n", other},
		{"a.csv", "key,value\na,1\n~Prices,\nkey,value\n", other},
		{"a.csv", "key,value\na,1~key,value\n", "!bad request: line 2: cell 3"},
		{"a.tsv", "~key\tvalue\na\t1\n~key\tvalue\nb\t2\n", "a=1 b=2"},
		{"a.escaped", "~a\t1\n~\"b\"\t2\nname\tvalue\n", "a=1 b=2 name=value"},
		{"a.json", `~{"a":1}~{"b":"~"}`, "a=1 b=~"},
		{"a.yaml", "~a: 1\r\n~~b: 2\r\n", "a=1 b=2"},
		{"a.yaml", "~a: 1\n~# note\n---\nb: 2\n", "a=1 b=2"},
		{"-", "~- {key: a, value: 1}\n~- {key: b, value: 2}\n", "a=1 b=2"},
		{"a.toml", "~a = 1\n~b = 2\n", "a=1 b=2"},
		{"a.ini", "~a = 1\n~b = 2\n", "a=1 b=2"},
		{"a.properties", "~a=1\n~# note\n~b=2\n", "a=1 b=2"},
		{"a.env", "~a=1\n~b='~\n~'\n", "a=1 b=~\n~"},

		// The first file has no final line break.
		{"a.yaml", "a: 1\n# end~b: 2\n", inLine},
		{"a.toml", "a = 1\n# end~b = 2\n", inLine},
		{"a.ini", "a = 1\nb = 2~c = 3\n", inLine},
		{"a.properties", "a=1\nb=2~c=3\n", inLine},
		{"a.env", "a=1\nb=2~c=3\n", inLine},
		{"a.env", "a=1\n# end~c=3\n", inLine},
		{"a.env", "a=1\nb='2' # end~c=3\n", inLine},
		{"a.env", "a=1\nb='it's'~c='3'\n", inLine},
	} {
		mark := strings.NewReplacer("~", "\ufeff").Replace
		checkReads(t, client.ReadOptions{Name: test.name}, map[string]string{mark(test.text): mark(test.want)})
	}

	checkReads(t, client.ReadOptions{Columns: []string{"key", "value"}}, map[string]string{
		"\ufeffa,1\r\n\ufeff\"b\",2\r\n": "a=1 b=2",
	})
	checkReads(t, client.ReadOptions{Key: "id"}, map[string]string{
		"\ufeffid,n\n1,a\n\ufeffid,n\n2,b\n": `1={"id":"1","n":"a"} 2={"id":"2","n":"b"}`,
	})
}
