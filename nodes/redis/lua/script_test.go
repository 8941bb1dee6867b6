package lua

import (
	"errors"
	"fmt"
	"runtime"
	"strings"
	"testing"
	"time"

	"dht/nodes/nodetest/needs"
	"dht/nodes/tcp/resp"
)

// run runs a script that calls no command, and returns its reply.
func run(t *testing.T, all *Machines, text string, args ...string) (string, error) {
	t.Helper()
	code, err := Compile([]byte(text))
	if err != nil {
		return err.Error(), nil
	}
	r := Run{Out: &resp.Writer{}, Call: func(out *resp.Writer, _ [][]byte, _ bool) int {
		out.Simple("OK")
		return 0
	}}
	for _, arg := range args {
		r.Args = append(r.Args, []byte(arg))
	}
	err = all.Do(code, &r)
	return string(r.Out.Buf), err
}

// A script that exceeds a limit is stopped, even if it catches errors. Later scripts are unaffected.
func TestDo_Bounded(t *testing.T) {
	if testing.Short() {
		t.Skip("takes a second")
	}
	all := NewMachines(time.Minute)
	all.maxSteps, all.maxBytes = 100_000, 1<<20
	for _, text := range []string{
		"while true do end",
		"while true do pcall(function() while true do end end) end",
		"local f f=function() return f() end f()",
		"coroutine.wrap(function() while true do end end)()",
		"for i=1,1e9 do coroutine.create(function() end) end",
		"local f f=function() pcall(f) error('x') end while true do f() end",
		"local f f=function() coroutine.wrap(f)() end f()",
		"local s='x' while true do s=s..s end",
		"local s='x' while true do s=table.concat({s,s}) end",
		"return string.rep('x',1e10)",
		"return string.rep('x',1e18)",
		"local s=string.rep('x',1e5) return s:gsub('x',s)",
		"local s=string.rep('x',1e5) return s:gsub('x',function() return s end)",
		"local s=string.rep('x',1e4) return s:gsub('.*','%0%0%0%0'):rep(1e3)",
		"return string.rep('a',1e5):find(string.rep('a*',20)..'b')",
		"return string.rep('(',1e5):find('%b()')",
		"local t={} for i=1,1e9 do t[i]={} end",
		"local t={} for i=1,1e9 do t[i]=string.rep('x',1e4)..i end",
		"local t={} for i=1,1e9 do t[i]=(string.rep('x',1e4)..i):sub(2,3) end",
		"local t={} for i=1,1e9 do t[i]=i..'' end",
		"local t={} for i=1,1e9 do local u={} u[6e7]=1 t[i]=u end",
		"local t={} for i=1,1e9 do local u={[6e7]=1} t[i]=u end",
		"local t={} for i=1,1e9 do local u={} rawset(u,6e7,1) t[i]=u end",
		"local t={} for i=1,1e9 do local u={} table.insert(u,6e7,1) t[i]=u end",
		"local t={} for i=1,1e9 do local u={} u[6e7],u[1]=1,2 t[i]=u end",
		"local t={1,2} for i=1,30 do t={t,t} end return t",
		"local t={} t[1]=t return t",
		"local t={} t[1]=t return cjson.encode(t):rep(1e9)",
		"local t={1} for i=1,30 do t={t,t} end return cjson.encode(t)",
		"local t={1} for i=1,14 do t={t,t,t,t,t,t} end return cmsgpack.pack(t)",
		"local t={} for i=1,1e3 do t[i]=i end table.sort(t,function() while true do end end)",
		"while true do redis.call('ping') end",
		"return string.format(string.rep('%99d',1e5),unpack({1}))",
		"return load(function() return string.rep('x',1e5) end)",
	} {
		reply, err := run(t, all, text)
		if !errors.Is(err, ErrStopped) && !strings.HasPrefix(reply, "-ERR ") {
			t.Errorf("%s: got %.100q, %v; want it stopped or an error reply", text, reply, err)
		}
		if reply, err := run(t, all, "return 'fine'"); reply != "$4\r\nfine\r\n" || err != nil {
			t.Fatalf("after %s, the next script returned %q, %v; want fine", text, reply, err)
		}
	}
}

// A script cannot see state left by earlier scripts.
func TestDo_Isolated(t *testing.T) {
	all := NewMachines(time.Minute)
	for _, text := range []string{"x=1", "string.format=1", "rawset(string,'x',1)", "ARGV.x=1", "_G.x=1", "redis.x=1",
		"getmetatable('').__index.x=1", "table.insert(_G,1)", "cjson.null=1", "KEYS=nil", "getmetatable(_G).__index.x=1",
		"select(2,pairs(string)).x=1", "rawget(_G,'string').x=1"} {
		for range cap(all.free) {
			_, _ = run(t, all, text)
		}
	}
	const want = "*5\r\n$-1\r\n$-1\r\n$-1\r\n$1\r\n1\r\n$8\r\nfunction\r\n"
	for range cap(all.free) {
		got, err := run(t, all,
			"return {rawget(_G,'x') or false,ARGV.x or false,string.x or false,ARGV[1],type(string.format)}", "1")
		if got != want || err != nil {
			t.Errorf("got %q, %v; want no trace of the earlier scripts", got, err)
		}
	}
}

// Closures still share their upvalues after an error.
func TestDo_SharedVariables(t *testing.T) {
	all := NewMachines(time.Minute)
	for text, want := range map[string]string{
		"local n=0 local function inc() n=n+1 end pcall(function() n=n+10 error('x') end) inc() return n":                 ":11\r\n",
		"local n=0 xpcall(function() n=n+10 error('x') end,function() n=n+100 end) return n":                              ":110\r\n",
		"local f pcall(function() local a=5 f=function() a=a+1 return a end error('x') end) local b,c=1,2 return f()+f()": ":13\r\n",
		"return select('#',pcall(function(...) return ... end,1,nil,3))":                                                  ":4\r\n",
	} {
		if got, err := run(t, all, text); got != want || err != nil {
			t.Errorf("%s: unexpected reply %q, %v", text, got, err)
		}
	}
}

// The wanted replies are those of Redis 7.0. Unlike TestDo_MatchesRedis, this test runs without it.
func TestDo_Values(t *testing.T) {
	all := NewMachines(time.Minute)
	for _, c := range []struct {
		text string
		want int
	}{
		{"local a,b=48,18 while b~=0 do a,b=b,a%b end return a", 6},
		{"local t={} local u=t t.x,t=5,{} return u.x", 5},
		{"local ok=true ok=ARGV[3] and true return ok and 1 or 0", 0},
		{"local a=1 if ARGV[3] then a=nil end local b return b or 7", 7},
		{"local n=0 for _,v in next,{1,2} do n=n+v end return n", 3},
		{"local type=function(v) return #type(v) end return type(1)", 6},
		{"local f for i=1,2 do do local z=4 f=function() return z end break end end " +
			"local a,b,c,d,e,g=0,0,0,0,0,0 return f()", 4},
		{"return #{1,2,x=math.abs(3)}", 2},
		{"return #{" + strings.Repeat("1,", 50) + "unpack({1,2})}", 52},
		{"return ARGV[1]+0", 10},
		{"return 0010+math.floor(ARGV[1])+string.format('%d',ARGV[1])", 30},
		{"local n=0 for i=1,ARGV[2] do n=n+i end return n", 6},
		{"local t={} t[20260101]=5 return t[20260101]+#t", 5},
		{"local t={[1000]=1} table.insert(t,2) return t[1]", 2},
		{"local t,n={1,2,3,a=4},0 for k,v in pairs(t) do n=n+v if k==3 then table.remove(t) end end return n", 10},
		{"local m={} for k,v in pairs(math) do m[k]=v end return m.floor(1.5)", 1},
		{"return rawget(rawget(_G,'string'),'len')('abc')", 3},
		{"local a={b={n=2}} function a.b:f(...) return self.n+arg.n end return a.b:f(1,1,1)", 5},
		{"local function f(n) return n>0 and n+f(n-1) or 0 end local g=f function f() return 1 end return g(3)", 4},
		{"return math.mod(-5,3)", -2},
		{"return math.log10(1e15)", 15},
		{"local t={goto=1} return t['go'..'to']", 1},
		{"local f=coroutine.wrap(function() local a,b=coroutine.yield() return b or a end) f() return f(8)", 8},
	} {
		if got, err := run(t, all, c.text, "010", "3"); got != fmt.Sprintf(":%d\r\n", c.want) || err != nil {
			t.Errorf("%s returns %q, %v, want %d", c.text, got, err, c.want)
		}
	}
}

func TestDo_BigNumber(t *testing.T) {
	if got, err := run(t, NewMachines(time.Minute), "return {big_number='12'}"); got != "$2\r\n12\r\n" || err != nil {
		t.Errorf("got %q, %v; want 12", got, err)
	}
}

func TestDo_HiddenFunctions(t *testing.T) {
	got, err := run(t, NewMachines(time.Minute), "return _G['(table)'](string,0,'x')")
	if !strings.Contains(got, "nonexistent global variable") || err != nil {
		t.Errorf("got %q, %v; want an error about a nonexistent global", got, err)
	}
}

// Garbage does not count toward the memory limit.
func TestDo_Garbage(t *testing.T) {
	all := NewMachines(time.Minute)
	all.maxBytes = 1 << 20
	for _, text := range []string{
		"local s='' for i=1,3000 do s=s..'x' end",
		"for i=1,3000 do local t={i} t[i]=i end",
		"for i=1,3000 do local s=string.rep('x',1000):upper() end",
		"for i=1,3000 do cjson.decode('{\"a\":[1]}') end",
		"for i=1,30000 do local function f() return i end end",
		"for i=1,3000 do pcall(error,string.rep('x',1000)) redis.call('ping') end",
		"local t={} for i=1,30000 do t[ARGV[1]]=i end",
	} {
		if got, err := run(t, all, text+" return 1", "k"); got != ":1\r\n" || err != nil {
			t.Errorf("%s returned %q, %v; want 1", text, got, err)
		}
	}
}

// Each script would hold many times its limit, and must be stopped before it has allocated that much.
func TestDo_MemoryLimit(t *testing.T) {
	all := NewMachines(time.Minute)
	all.maxBytes = 1 << 20
	const prelude = "local s,t,u=string.rep('x',1e5),{},{} for i=1,1000 do u[i]=s end "
	for _, text := range []string{
		"redis.call('mset',unpack(u))",
		"for i=1,1000 do t[i]=select(2,pcall(assert,false,s)) end",
		"for i=1,1000 do t[i]=select(2,coroutine.resume(coroutine.create(function() error(s) end))) end",
		"for i=1,1000 do t[i]=redis.error_reply(s) end",
		"for i=1,2e4 do t[i]=redis.call('ping') end",
		"for i=1,2e4 do t[i]=redis.pcall() end",
		"for i=1,1000 do t[i]=tostring(s) end s:rep(100)",
		"for i=1,1000 do t[i]=select(2,loadstring('(',s)) end",
		"cmsgpack.unpack(s:rep(8))",
		"cjson.encode(string.rep('\\1',8e5))",
		"string.format('%q',string.rep('\\0',8e5))",
		"s='^'..s for i=1,1000 do t[i]=s:gmatch(s) end",
		"local function f(...) return arg end for i=1,1000 do t[i]=f(unpack(u)) end",
		"for i=1,1e5 do local before=t t=function() return before end end",
		"for i=1,1e5 do local before=t local function f() return before end t=f end",
		"for i=1,1e5 do local before=t.f function t:f() return before end end",
	} {
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		_, err := run(t, all, prelude+text)
		runtime.ReadMemStats(&after)
		if allocated := after.TotalAlloc - before.TotalAlloc; !errors.Is(err, ErrStopped) || allocated > 12<<20 {
			t.Errorf("%s allocated %d bytes and returned %v, want at most 12 MiB and ErrStopped", text, allocated, err)
		}
	}
}

// The time limit holds for scripts whose single steps are slow. Without it, each would run for minutes.
func TestDo_TimeLimit(t *testing.T) {
	if testing.Short() {
		t.Skip("takes a second")
	}
	all := NewMachines(100 * time.Millisecond)
	for _, text := range []string{
		"local a,b=string.rep('x',3e7),string.rep('x',3e7) for i=1,1e6 do local less=a<b end",
		"local s=string.rep('1',3e7) while true do tonumber(s) end",
		"local t={} local s=string.rep('x',3e7) for i=1,1e4 do t[i]=s end table.sort(t)",
		"return string.rep('a',1e6):find('['..string.rep('b',2e7)..']')",
		"return cjson.decode('1'..string.rep('e',1e7))",
		"local s=string.rep('x',3e7) coroutine.wrap(function() while true do pcall(function() return s<s end) end end)()",
	} {
		begun := needs.CPUTime()
		_, err := run(t, all, text)
		if took := needs.CPUTime() - begun; !errors.Is(err, ErrStopped) || took > 15*time.Second {
			t.Errorf("%s took %v and returned %v, want at most 15s and ErrStopped", text, took, err)
		}
	}
}

func BenchmarkDo(b *testing.B) {
	all := NewMachines(time.Minute)
	code, err := Compile([]byte("if redis.call('get',KEYS[1]) == ARGV[1] then return redis.call('del',KEYS[1]) end return 0"))
	if err != nil {
		b.Fatal(err)
	}
	r := Run{Keys: [][]byte{[]byte("key")}, Args: [][]byte{[]byte("token")}, Out: &resp.Writer{},
		Call: func(out *resp.Writer, args [][]byte, _ bool) int {
			if args[0][0] == 'g' {
				out.Text("token")
			} else {
				out.Int(1)
			}
			return 0
		}}
	b.ReportAllocs()
	for b.Loop() {
		r.Out.Buf = r.Out.Buf[:0]
		if err := all.Do(code, &r); err != nil {
			b.Fatal(err)
		}
	}
}

// A length of 2³² − 1 must not become negative where an int has 32 bits.
func TestDo_UnpackLongLength(t *testing.T) {
	all := NewMachines(time.Minute)
	for _, kind := range []string{`\198`, `\219`, `\221`, `\223`} { // bytes, a string, an array and a map
		got, err := run(t, all, "return select(2, pcall(cmsgpack.unpack, '"+kind+`\255\255\255\255'))`)
		if err != nil || !strings.Contains(got, "Missing bytes in input") {
			t.Errorf("type %s: got %q, %v; want that bytes are missing", kind, got, err)
		}
	}
}
