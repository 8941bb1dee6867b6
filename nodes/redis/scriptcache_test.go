package redis_test

import (
	"fmt"
	"strings"
	"testing"

	"dht/nodes/redis/lua"
)

// Scripts sent by EVAL do not evict those of SCRIPT LOAD, neither by their number nor by their size.
func TestScripts_EvalEvictedFirst(t *testing.T) {
	t.Parallel()
	v := connect(t, cluster(t).addr("linux"))
	sha := func(text string) string { return lua.Name([]byte(text)) }
	v.do(`SCRIPT LOAD "return 1"`)
	v.want(`EVAL "return 2" 0`, ":2\r\n")
	v.do(`SCRIPT LOAD "return 2"`)
	v.want(`EVAL "return 1" 0`, ":1\r\n")
	v.want(`EVAL "return 3" 0`, ":3\r\n")
	for i := range 1200 {
		padding := ""
		if i >= 1100 {
			padding = strings.Repeat(" ", 50_000)
		}
		v.want(fmt.Sprintf(`EVAL "return 0 --%d%s" 0`, i, padding), ":0\r\n")
	}
	v.want("SCRIPT EXISTS "+sha("return 1")+" "+sha("return 2")+" "+sha("return 3"), "*3\r\n:1\r\n:1\r\n:0\r\n")
}

// Scripts loaded by a user with limited keys evict only other scripts of that user.
func TestScripts_LimitedUserEvictsItsOwn(t *testing.T) {
	t.Parallel()
	login := withAlice(t)
	admin, alice := login("admin"), login("alice")
	admin.do(`SCRIPT LOAD "return 1"`)
	alice.do(`SCRIPT LOAD "return 1"`)
	alice.do(`SCRIPT LOAD "return 2"`)
	admin.do(`SCRIPT LOAD "return 2"`)
	alice.do(`SCRIPT LOAD "return 3"`)
	for i := range 1100 {
		alice.do(fmt.Sprintf(`SCRIPT LOAD "return 0 --%d"`, i))
	}
	for text, want := range map[string]string{"return 1": "1", "return 2": "1", "return 3": "0",
		"return 0 --1099": "1"} {
		admin.want("SCRIPT EXISTS "+lua.Name([]byte(text)), "*1\r\n:"+want+"\r\n")
	}
}
