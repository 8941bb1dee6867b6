package lua

import (
	"errors"
	"testing"
	"time"

	"dht/nodes/tcp/resp"
)

// FuzzDo checks that any script either returns exactly one reply or is stopped.
func FuzzDo(f *testing.F) {
	for _, text := range []string{
		"local t={} for i=1,3 do t[#t+1]=i..'x' end return t",
		"return redis.call('get',KEYS[1])",
		"return {('a=1,b=2'):gsub('(%w+)=(%w+)','%2=%1'),('x'):rep(3),('%5.1f|%q'):format(1.5,'a')}",
		"return cjson.decode('{\"a\":[1,2.5,null,\"\\\\u00e9\"]}').a",
		"return cjson.encode({a={1,2},b=cjson.null})",
		"return {cmsgpack.unpack(cmsgpack.pack({1,{a=2}},'x',-300))}",
		"local a,b={},1 a[1],b=b,a return pcall(error,{err='x'})",
		"local c=coroutine.wrap(function(a) coroutine.yield(a) end) c(1) return bit.tohex(255,-4)",
		"table.sort(ARGV,function(a,b) return a>b end) return table.concat(ARGV,',')",
		"#!lua flags=no-writes\nreturn {map={a=1},double=1.5,ok='x'}",
	} {
		f.Add(text)
	}
	all := NewMachines(time.Second)
	all.maxSteps, all.maxBytes = 20_000, 1<<20
	f.Fuzz(func(t *testing.T, text string) {
		code, err := Compile([]byte(text))
		if err != nil {
			return
		}
		r := Run{Keys: [][]byte{[]byte("key")}, Args: [][]byte{[]byte("b"), []byte("a")}, Out: &resp.Writer{},
			Call: func(out *resp.Writer, _ [][]byte, _ bool) int {
				out.Text("value")
				return 0
			}}
		err = all.Do(code, &r)
		if err != nil && !errors.Is(err, ErrStopped) {
			t.Fatal(err)
		}
		if rest := skipReply(r.Out.Buf); err == nil && len(rest) > 0 || err != nil && len(r.Out.Buf) > 0 {
			t.Fatalf("got %q, %v; want either one reply or an error", r.Out.Buf, err)
		}
	})
}

// skipReply returns what follows the first reply in b.
func skipReply(b []byte) (rest []byte) {
	if len(b) == 0 {
		return nil
	}
	_, rest = newMachine(limits{}).parseReply(b)
	return rest
}
