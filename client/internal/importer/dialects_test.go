package importer_test

import (
	"regexp"
	"strings"
	"testing"

	"dht/client"
)

func TestRead_EnvQuoting(t *testing.T) {
	const refused = "!bad request: line 1: "
	checkReads(t, client.ReadOptions{}, map[string]string{
		`A='Ann\'s \'cat\''` + "\nB='2'":           "A=Ann's 'cat' B=2",
		`A='C:\dir\'` + "\nB='2'":                  `A=C:\dir\ B=2`,
		`export A='Ann'"'"'s' # c`:                 "A=Ann's",
		`A='Ann's'`:                                "A=Ann's",
		`declare -rx A=$'1\n\'\303\274'`:           "A=1\n'ü",
		"A=\"one \\\ntwo\"":                        "A=one two",
		"A=5 #5 tries\nB=80 #8080":                 "A=5 B=80",
		"DSN=host=h user=u\nDIR=C:\\a\\\nRE=^\\d+": `DSN=host=h user=u DIR=C:\a\ RE=^\d+`,
		"declare -x OLDPWD\ndeclare -x A=\"\\$1\"": "A=$1 ?skipped line 1, which is not NAME=VALUE",

		"A=`date`":        refused + "backticks",
		`A="1" B="2"`:     refused + "the line sets several",
		`A=1 B=2`:         refused + "the line sets several",
		`export a=1 b=2`:  refused + "the line sets several",
		`A='it''s'`:       refused + "the quote",
		`A="a"$B"c"`:      refused + "the quote",
		`A="""x"""`:       refused + "the quote",
		`export A=x"y z"`: refused + "only part",
		`A=one\ two`:      refused + "a backslash",
		`url=http\://h`:   refused + ".* --format properties",
		"list=a,\\\n  b":  refused + ".* --format properties",
	})
}

func TestRead_ByName(t *testing.T) {
	for name, cases := range map[string]map[string]string{
		"app.properties": {
			"! c\\\nurl = http\\://h #1\na\\ b:\"x\"\nc d\ne=":   `url=http://h #1 a b="x" c=d e=`,
			"l=a,\\\r\n  #b\\\\\r\nu=\\u00e9\\ud83d\\ude00\\t\\": "l=a,#b\\ u=é😀\t",
			"a=1\np=C:\\users": `!bad request: line 2: \u needs four`,
			`a=\ud83d`:         "!bad request: line 1: it has half a surrogate",
			`{"a":1}`:          "a=1",
		},
		"de.YML.gz": {
			"Yes, please: Ja\na=b: c\n": "Yes, please=Ja a=b=c",
			"a=b: c\n":                  "a=b=c",
			"{a: 1}":                    "a=1",
			"a: Note:\u00a0x\nb:\n  Total\u00a0:\u00a05": "a=Note:\u00a0x b=Total\u00a0:\u00a05",
			"key: a.key\ncert: a.pem":                    "key=a.key cert=a.pem",
			"key: a\nval: b":                             `!bad request: line 1: "val" is not a dump field`,
			"A=1\n":                                      "A=1",
		},
		".env.local": {"unset X\nA=1": "!bad request: line 1: this line is not NAME=VALUE", "a: 1": "a=1"},
		"a.json": {
			`{"key":"a.key","cert":"a.pem"}`:                 "key=a.key cert=a.pem",
			`[{"key":"a","n":1},{"key":"b","n":1}]`:          "!bad request: .* --key key ",
			`{"Value":1,"Key":"a"}`:                          "a=1",
			`{"key":{"type":"string","value":"1","ttl":60}}`: "key=1",
			`{"a":{"type":"list","value":["1"]}}`:            `!bad request: line 1: "a" is a Redis list`,
		},
		"a.csv": {
			"Name;Value\na;1":      "a=1",
			"id,name,value\n1,a,2": "!bad request: .* --key id ",
			"a=b,1\nc=d,2\n":       "!bad request: .* --columns key,value ",
			"key,value\na,5\" x\n": "!bad request: line 2: a quote",
		},
		"a.tsv": {
			"key\tvalue\r\na\t5\" x\r\nb\t\"Hi\" she said\r\n": `a=5" x b="Hi" she said`,
			"key\tvalue\na\t\"1\t\"\"\n2\"\n":                  "a=1\t\"\n2",
			"key\tvalue\na\t\"open\nb\t2\n":                    "!bad request: line 2: a quote is not closed",
		},
		"": {"It's on: An": "It's on=An"},
	} {
		checkReads(t, client.ReadOptions{Name: name}, cases)
	}
	checkReads(t, client.ReadOptions{Flatten: true}, map[string]string{
		"a: {b: 1}\n---\na: {c: 2}": "a/b=1 a/c=2",
		"a: {b: 1}\n---\na: {b: 2}": "!bad request: .* overwrite each other",
	})
}

func TestRead_Format(t *testing.T) {
	for format, want := range map[string]string{"env": "a=b: 'c'", "yaml": "a=b=c", "json": "!bad request: line 1",
		"csv": "!bad request: line 1", "xml": "!bad request: --format xml: use one of json, "} {
		checkReads(t, client.ReadOptions{Name: "a.env", Format: format}, map[string]string{"a=b: 'c'": want})
	}
}

// The first flags that the error for a table suggests store every row, and no header.
func TestRead_TableAdvice(t *testing.T) {
	flags := regexp.MustCompile(`--columns (\S+)(?: --key (\S+))?|--key (\S+)`)
	for text, want := range map[string]string{
		"greeting,hello\ncity,Rome\n": "greeting=hello city=Rome",
		"host, shed\nport, 80\n":      "host=shed port=80",
		"tea;1,5\nmilk;2,5\n":         "tea=1,5 milk=2,5",
		"a,1":                         "a=1",
		"x\t7\tAnn\nx\t8\tBob\n":      `7={"c1":"x","c2":"7","c3":"Ann"} 8={"c1":"x","c2":"8","c3":"Bob"}`,
		"Ware;Preis\nTee;1\nEis;2\n":  `Tee={"Ware":"Tee","Preis":"1"} Eis={"Ware":"Eis","Preis":"2"}`,
	} {
		message := summary(client.Read(strings.NewReader(text), client.ReadOptions{}))
		advice := flags.FindStringSubmatch(message)
		if advice == nil {
			t.Fatalf("%q: no advice in %s", text, message)
		}
		o := client.ReadOptions{Columns: strings.Fields(strings.ReplaceAll(advice[1], ",", " ")), Key: advice[2] + advice[3]}
		checkReads(t, o, map[string]string{text: want})
	}
}

func TestRead_INIDialects(t *testing.T) {
	const kept = " ?kept the backslashes in line 1, .* single quotes"
	checkReads(t, client.ReadOptions{Name: "app.ini"}, map[string]string{
		"a = `x ; y` ; c\nb = `#`": "a=x ; y b=# ?read the backticks in line 1 .* in quotes",
		"a = '`x`'\nb = `":         "a=`x` b=`",
		`a = """x "y" #z"""`:       `a=x "y" #z`,
		`a = "echo \"; \\"`:        `a=echo "; \`,
		`a = "C:\tmp\"`:            `a=C:\tmp\`,
		`a = echo \"x\"`:           `a=echo \"x\"` + kept,
		`a = "C:\\tmp"`:            `a=C:\\tmp` + kept,
		`a = '\n${b}'`:             `a=\n${b}`,
		"a = ${b}":                 "!bad request: line 1: this line has a reference",

		"a = 1\n\n\n 2\n; c\n 3\n\nb = 4\n 5\n\n": "a=1\n\n\n2\n3 b=4\n5",

		"a = `x\ny`":    "!bad request: line 1: the backtick",
		`a = "\"x\"\q"`: "!bad request: line 1: a backslash",
	})
}

func TestRead_TSVEscapes(t *testing.T) {
	const warning = " ?kept the backslashes in line 2; .* instead"
	checkReads(t, client.ReadOptions{}, map[string]string{
		"key\tvalue\na\t1\\t2\nb\t\\n": `a=1\t2 b=\n` + warning,
		"key\tvalue\na\tC:\\\\x":       `a=C:\\x` + warning,
		"key\tvalue\na\tC:\\tmp\\x":    `a=C:\tmp\x`,
		"key,value\na,1\\t2":           `a=1\t2`,
	})
}

func TestRead_PowerShell(t *testing.T) {
	checkReads(t, client.ReadOptions{Name: "a.json"}, map[string]string{
		`[{"Name":"a","Key":"a","Value":1},{"Name":"b","Key":"b","Value":2}]`: "a=1 b=2",
		`{"PSDrive":{"Name":"Env"},"Key":"a","Value":"1","Name":"a"}`:         "a=1",
		`[{"Key":"a","Value":1,"Name":"b"}]`:                                  "!bad request: line 1: it may be an entry",
	})
}

func TestRead_TrustsExtension(t *testing.T) {
	for name, cases := range map[string]map[string]string{
		"a.ini":  {"[7]\na = 1": "7/a=1", "[true]\na = 1": "true/a=1", "auth type = x": "auth type=x", `[{"a":1}]`: "a=1"},
		"a.toml": {"[\"x y\"]\na = 1": "x y/a=1", "[[\"x\"]]\na = 1": "x/0/a=1", "[1.5]\na = 1": "1/5/a=1"},
		"a.csv":  {"[2026] prices\nkey,value\na,1": "a=1", `{"a":1}`: "a=1"},
	} {
		checkReads(t, client.ReadOptions{Name: name, Flatten: true}, cases)
	}
}

func TestRead_LongDocumentNamesItsFormat(t *testing.T) {
	padding := strings.Repeat(strings.Repeat(" ", 1023)+"\n", 16<<10)
	for _, tt := range []struct{ name, start, kind string }{
		{"a.toml", "a = 1\n", ".toml"},
		{"a.ini", "[7]\n", ".ini"},
		{"a.properties", "a: 1\n", ".properties"},
		{"a.yml", "{a: 1}\n", ".yaml"},
		{"-", "[a]\n", ".env, .toml or .ini"},
	} {
		want := "!bad request: line 1: a " + tt.kind + " file is at most 16 MiB long"
		checkReads(t, client.ReadOptions{Name: tt.name}, map[string]string{tt.start + padding + "#": want})
	}
	checkReads(t, client.ReadOptions{Name: "a.env"}, map[string]string{"key,value\n" + padding + "a,1": "a=1"})
}
