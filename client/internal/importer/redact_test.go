package importer_test

import (
	"fmt"
	"strings"
	"testing"

	"dht/client"
)

// TestRead_ErrorsHideValues checks that an error names its line, and shows no part of the secrets Qz and 7391.
func TestRead_ErrorsHideValues(t *testing.T) {
	const entry = `{"key":"a","value":"1"}` + "\n"
	for _, test := range []struct {
		format, text string
		line         int
	}{
		{"env", "A=1\nB: Qz", 2},
		{"env", "A=1\nset B=Qz", 2},
		{"env", "A=1\n[Qz", 2},
		{"env", "A=1\n[Qz]", 2},
		{"env", "A=1\nB=Qz\xfc", 2},
		{"env", "A=1\nB=x${Qz}", 2},
		{"env", "Qz=1\nB=x$Qz", 2},
		{"ini", "a=1\nb=${Qz}", 2},
		{"ini", "a=1\n[db password=Qz", 2},
		{"properties", "a=1\nb=\\uQz", 2},
		{"toml", "a=1\nb=Qz", 2},
		{"toml", "a=1\nb=1 Qz", 2},
		{"toml", "a=1\nb=\"\\Qz\"", 2},
		{"toml", "a=1\nb=7391e999", 2},
		{"toml", "a=1\nb=73917391739173917391", 2},
		{"yaml", "a: 1\nb: *Qz", 2},
		{"yaml", "a: 1\nb: !Qz", 2},
		{"yaml", "a: 1\nb: @Qz", 2},
		{"csv", "key,value\na,b,Qz", 2},
		{"csv", "key,value,ttl\na,b,Qz", 2},
		{"csv", "key,value,ttl\na,b,7391739173", 2},
		{"csv", "key,value,expires\na,b,Qz", 2},
		{"csv", "key,value,expires\na,b,1739173917", 2},
		{"csv", "API_KEY,Qz\nHOST,a\nHOST,b", 1},
		{"escaped", "a\tb\nc\td\tQz", 2},
		{"json", entry + `Qz`, 2},
		{"json", entry + `[Qz]`, 2},
		{"json", entry + `{"b":Qz}`, 2},
		{"json", entry + `{"b":tQz}`, 2},
		{"json", entry + `{"b":"\uQz"}`, 2},
		{"json", entry + `{"key":"b","value":"","version":"Qz"}`, 2},
		{"json", entry + `{"key":"b","value":"","flags":-7391}`, 2},
		{"json", entry + `{"db":"Qz","key":"b","type":"string","value":""}`, 2},
		{"json", entry + `{"db":0,"key":"b","type":"zset","value":{"m":"Qz"}}`, 2},
	} {
		got := summary(client.Read(strings.NewReader(test.text), client.ReadOptions{Format: test.format}))
		_, message, _ := strings.Cut(got, "!")
		namesLine := strings.Contains(message, fmt.Sprintf("line %d: ", test.line))
		if !namesLine || strings.Contains(message, "Q") || strings.Contains(message, "7391") {
			t.Errorf("%s %q: got %q, want line %d and no secret", test.format, test.text, got, test.line)
		}
	}
}
