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
		".env.local": {"unset X\nA=1": "A=1 ?skipped line 1, which is not NAME=VALUE", "a: 1": "a=1"},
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
		message := summary(client.ReadItems(strings.NewReader(text)))
		advice := flags.FindStringSubmatch(message)
		if advice == nil {
			t.Fatalf("%q: no advice in %s", text, message)
		}
		o := client.ReadOptions{Columns: strings.Fields(strings.ReplaceAll(advice[1], ",", " ")), Key: advice[2] + advice[3]}
		checkReads(t, o, map[string]string{text: want})
	}
}
