package importer_test

import (
	"encoding/base64"
	"fmt"
	"io"
	"strings"
	"testing"
	"testing/iotest"
	"time"

	"dht/client"
	"dht/nodes/nodetest/needs"
)

// checkReads compares the summary of each text, followed by its warnings after "?", with what [matches] expects.
func checkReads(t *testing.T, o client.ReadOptions, cases map[string]string) {
	t.Helper()
	for text, want := range cases {
		warnings := ""
		o.Warn = func(message string) { warnings += " ?" + message }
		if got := summary(client.Read(strings.NewReader(text), o)); !matches(want, got+warnings) {
			t.Errorf("%.199q\n got %q\nwant %q", text, got+warnings, want)
		}
	}
}

func TestRead_Scalars(t *testing.T) {
	checkReads(t, client.ReadOptions{}, map[string]string{
		`{"port":8080,"debug":true,"v":1.10,"big":12345678901234567890,"e":1E3}`: "port=8080 debug=true v=1.10 big=12345678901234567890 e=1E3",
		`{"key":"port","value":8080}`:                                            "port=8080",
		"---\nv: 1.10\nzip: 007\nok: no\nday: 2026-01-31\n":                      "v=1.10 zip=007 ok=no day=2026-01-31",
		"# a, key, value\nmy name: 'A: b' # c\n":                                 "my name=A: b",
		"text: |\n  key,value\n  a,1\n":                                          "text=key,value\na,1\n",
		"# c\n%YAML 1.2\n---\na: 1\n":                                            "a=1",
		strings.Repeat("\n", 60_000) + "a: 1":                                    "a=1",
		"- key: a\n  value: 1\n- key: b\n  value: x\n":                           "a=1 b=x",

		`{"db":{"host":"h"}}`:         `!bad request: line 1: .* --flatten stores its values under keys such as "db/host"`,
		"\napp:\n  name: x\n":         `!bad request: line 2: .* --flatten stores its values under keys such as "app/name"`,
		`{"key":{"bits":1}}`:          "!bad request: line 1: .* --flatten",
		`{"key":"k","db":{"port":1}}`: "!bad request: line 1: .* --flatten",
		`{"Key":"k","db":{"port":1}}`: "!bad request: line 1: .* --flatten",
		`{"a":null}`:                  "!bad request: line 1: .* --flatten skips it",
		`{"id":1,"a":{"b":1}}` + "\n" + `{"id":2,"a":{"b":1}}`: "!bad request: line 2: .* records that .* --key id ",
	})
}

func TestRead_Flatten(t *testing.T) {
	checkReads(t, client.ReadOptions{Flatten: true}, map[string]string{
		`{"db":{"host":"h","port":5432},"key":"k","l":[1,{"a":true}]}`: "db/host=h db/port=5432 key=k l/0=1 l/1/a=true",
		`{"a":null,"b":{},"c":[],"d":""}`:                              `d= ?skipped "a" and 2 more that are null or empty`,
		`{"key":"a","value":"1"}`:                                      "a=1",
		"app:\r\n  name: Living room\r\n  port: 8080\r\n---\r\nb: [x]": "app/name=Living room app/port=8080 b/0=x",
		"base: &b {x: 1, y: 2}\nmine:\n  <<: *b\n  y: 3\n":             "base/x=1 base/y=2 mine/y=3 mine/x=1",

		`{"a/b":1,"a":{"b":2}}`:   `!bad request: line 1: two values would be stored under "a/b"`,
		`{"a":{"b":1,"b":2}}`:     `!bad request: line 1: "b" appears twice`,
		"a:\n  b: 1\n  b: 2\n":    `!bad request: line 3: "b" appears twice`,
		"a: 1\nb: !Ref x\n":       "!bad request: line 2: this YAML tag is not supported",
		"a: 1\nb: 2\n\tc: 3\n":    "!bad request: line .*: invalid YAML: .* not tabs",
		"a:\n  b:\u00a01\n":       "!bad request: line 2: found a no-break space",
		"a:\u00a01\nb: 2\n":       "!bad request: line .*: invalid YAML: .* a no-break space",
		"a: &a [*a]\n":            "!bad request: line 1: the document is nested more than 100 levels deep",
		"- one\n- two\n":          "!bad request: line 1: expected a YAML mapping",
		"a: 1\ncity: Z\xfcrich\n": "!bad request: line 2: it is not UTF-8",
		strings.Repeat(`{"a":`, 600) + "1" + strings.Repeat("}", 600): "!bad request: line 1: values are nested so deeply",
	})
	checkReads(t, client.ReadOptions{Flatten: true, Key: "id"}, map[string]string{
		`{"id":7,"a":{"b":"c"}}`: "7/id=7 7/a/b=c",
		"id,name\n1,Ann\n":       "1/id=1 1/name=Ann",
	})
}

// Each mapping merges all earlier ones, which takes quadratic time and adds nothing to the output.
func TestRead_YAMLMergeChain(t *testing.T) {
	text := []byte("m0: &m0 {}\n")
	for i := range 2000 {
		text = fmt.Appendf(text, "m%d: &m%[1]d {<<: *m%d}\n", i+1, i)
	}
	checkReads(t, client.ReadOptions{Flatten: true}, map[string]string{string(text): "!bad request: line .*: the aliases expand"})
}

func TestRead_Env(t *testing.T) {
	checkReads(t, client.ReadOptions{}, map[string]string{
		"# port=old\nexport APP_NAME=\"Living room\"\nAPP_PORT=8080 # web\n": "APP_NAME=Living room APP_PORT=8080",
		strings.Repeat("# comment\n", 50) + "A=1":                            "A=1",
		"COLUMNS=id,key,value\nauth = x\n":                                   "COLUMNS=id,key,value auth=x",
		"A=1\nstray\n":                                                       "!bad request: line 2: this line is not NAME=VALUE",
		"A='x\nkey,value\nb,c'\n":                                            "A=x\nkey,value\nb,c",
		"set -a\nA=1\n":                                                      "A=1 ?skipped line 1, which is not NAME=VALUE",
		"# nothing\n":                                                        "",
		"A=1\nB='open\n":                                                     "!bad request: line 2: the quote is not closed",
		"a = 1\n[db]\na = 2\n":                                               "!bad request: line 2: this line begins a section",
	})
}

func TestRead_Columns(t *testing.T) {
	checkReads(t, client.ReadOptions{}, map[string]string{
		"Remarks,key,value,Owner\nx,a,1,y\nx,b,2\n":            "a=1 b=2 ?skipped the columns Remarks, Owner",
		",key,value\n0,a,1\n":                                  "a=1 ?skipped the first column, which has no name",
		"name: first,key,value\nx,a,1\n":                       "a=1 ?skipped the column name: first",
		"Report: May\n key,value\na,1\n":                       "a=1",
		"columns: id,key,value\n":                              "columns=id,key,value",
		"Report: May\nkey,value\na,1\n":                        "a=1",
		"key,value\r\na,\"1\r\n\"\"2\n3\r4\r\r\n\"\r\nb,5\r\n": "a=1\r\n\"2\n3\r4\r\r\n b=5",

		"key,note,value\na,x\n":            "!bad request: line 2: the row has a key and no value",
		"key,value,KEY\na,1,b\n":           "!bad request: line 1: two columns have the same name",
		"key,value,ttl\na,1,soon\n":        `!bad request: line 2: invalid ttl: write`,
		"key,value,ttl\na,1,0\n":           `!bad request: line 2: invalid ttl: write`,
		"key;value;ttl\na;1;3.600\n":       `!bad request: line 2: invalid ttl: write`,
		"key,value,ttl\na,1,1798000000\n":  "!bad request: line 2: the ttl looks like an expiry time",
		"key,value\na,\"1\r\n2\"\nb,1,2\n": "a=1\r\n2 !bad request: line 4: ",
	})
	checkReads(t, client.ReadOptions{Key: "id"}, map[string]string{
		"ID,NAME\n1,Lamp\n":   `1={"ID":"1","NAME":"Lamp"}`,
		"ID,id\n1,2\n":        `2={"ID":"1","id":"2"}`,
		"ID,Id\n1,2\n":        `!bad request: line 1: both ID and Id match "id": write --key ID`,
		"- id: 1\n  ok: true": `1={"id":1,"ok":true}`,
	})
	const crlf = "key,value\na,\"1\r\n2\"\n"
	if got := summary(client.Read(iotest.OneByteReader(strings.NewReader(crlf)), client.ReadOptions{})); got != "a=1\r\n2" {
		t.Errorf("byte by byte: %q", got)
	}
}

func TestRead_TTLColumn(t *testing.T) {
	for cell, want := range map[string]time.Duration{"60": time.Minute, " 60.0": time.Minute, "7d": 168 * time.Hour,
		"": 0, "-1": 0} {
		before, count := time.Now(), 0
		for item, err := range client.Read(strings.NewReader("key,TTL,value\na,"+cell+",1\n"), client.ReadOptions{}) {
			inRange := item.Expires >= before.Add(want).UnixMilli() && item.Expires <= time.Now().Add(want).UnixMilli()
			if count++; err != nil || string(item.Value) != "1" || want == 0 && item.Expires != 0 || want > 0 && !inRange {
				t.Errorf("ttl %q: %+v, %v", cell, item, err)
			}
		}
		if count != 1 {
			t.Errorf("ttl %q: %d items, want 1", cell, count)
		}
	}
}

func TestRead_Exports(t *testing.T) {
	const redis = `{"db":0,"key":"a","type":"string",`
	checkReads(t, client.ReadOptions{}, map[string]string{
		redis + `"ttl":-1,"value":"aGVsbG8=\n","size":5}`: "a=hello",
		redis + `"ttl":-1,"value":"w7w=\n","size":1}`:     "a=ü",
		redis + `"ttl":-1,"value":"aGVsbG8=","size":8}`:   "a=aGVsbG8=",
		redis + `"ttl":-1,"value":"aGVsbG8=","size":7}`:   "!bad request: line 1: .* may be base64 or plain text",
		redis + `"ttl":-2,"value":"","size":0}`:           ` ?skipped "a", which was gone when redis-dump read it`,

		`{"header":{"revision":5},"kvs":[{"key":"YQ==","version":1},{"key":"Yg=="}],"count":2}`: "!bad request: line 1: no entry has a value",
		`{"header":{"revision":5},"kvs":[{"key":"YQ==","value":""}]}`:                           "!bad request: line 1: no entry has a value",
		`{"header":{"cluster_id":1},"count":3}`:                                                 "",
		`{"header":{"cluster_id":1,"revision":5}}`:                                              "",
	})
}

func TestRead_IncompleteDump(t *testing.T) {
	const dump = `{"key":"a","value":"1"}` + "\n" + `{"dht_dump_incomplete":true,"error":"mac is down"}` + "\n"
	checkReads(t, client.ReadOptions{}, map[string]string{dump: "a=1 !bad request: line 2: the dump is incomplete (mac is down)"})
	checkReads(t, client.ReadOptions{Key: "key"}, map[string]string{dump: "a=.* !bad request: line 2: the dump is incomplete"})
	checkReads(t, client.ReadOptions{AllowIncomplete: true}, map[string]string{dump: "a=1 ?the dump is incomplete (mac is down)"})
}

// An export of etcd is one JSON object, and may be longer than any other.
func TestRead_LargeEtcdExport(t *testing.T) {
	needs.Speed(t)
	const entries = 1300 // of 13 kB
	value := base64.StdEncoding.EncodeToString(make([]byte, 10_000))
	for _, tc := range []struct {
		field, end string
		items      int
		err        string
	}{
		{"value", `],"count":1300}` + "\n" + `{"next":"1"}`, entries + 1, ""},
		{"value", `],"more":true}`, -1, "leave out --limit"},
		{"value", "", -1, "truncated"},
		{"value", ",", -1, "truncated"},
		{"value", `,{"key":"YQ`, -1, "truncated"},
		{"value", "]", -1, "truncated"},
		{"value", `;{"key":"YQ=="}]}`, -1, "invalid JSON"},
		{"padding", "]}", 0, "no entry has a value"},
	} {
		parts := []io.Reader{strings.NewReader(`{"header":{"revision":5},"kvs":[`)}
		for i := range entries {
			key := base64.StdEncoding.EncodeToString(fmt.Append(nil, "k", i))
			head := fmt.Sprintf(`%s{"key":%q,%q:"`, ","[:min(i, 1)], key, tc.field)
			parts = append(parts, strings.NewReader(head), strings.NewReader(value), strings.NewReader(`"}`))
		}
		items, failure := 0, ""
		for item, err := range client.Read(io.MultiReader(append(parts, strings.NewReader(tc.end))...), client.ReadOptions{}) {
			switch {
			case err != nil:
				failure = err.Error()
			case items < entries && (string(item.Key) != fmt.Sprint("k", items) || len(item.Value) != 10_000):
				t.Fatalf("item %d is %q with %d bytes", items, item.Key, len(item.Value))
			default:
				items++
			}
		}
		if tc.items >= 0 && items != tc.items || (failure == "") != (tc.err == "") || !strings.Contains(failure, tc.err) {
			t.Errorf("%s, %q: %d items, error %q", tc.field, tc.end, items, failure)
		}
	}
}
