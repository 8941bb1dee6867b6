package lua

import (
	"math/rand/v2"
	"strings"
)

// grammar describes small Lua programs. <name> expands to one of the alternatives of that rule. The first alternative
// of each rule terminates, and is chosen once the program is nested deeply enough.
//
// The programs avoid what Lua leaves unspecified: the order of pairs, the length of a table with holes, the order in
// which operands are evaluated, and the sign of zero. m, n hold numbers; s, u strings; a, b, c anything. list stays a
// sequence of numbers, and map has any keys.
var grammar = map[string][]string{
	"program": {`local m,n,s,u,a,b,c,list,map,out,fs=3,-7,ARGV[1],'x y',nil,false,1,{4,5,6},{x=1},{},{}
local function log(...) out[#out+1]=select('#',...) for i=1,select('#',...) do local v=select(i,...)
out[#out+1]=(type(v)=='table' or type(v)=='function') and type(v) or tostring(v) end end
local function pass(...) return ... end
local function dump(t) local r={} for k,v in pairs(t) do r[#r+1]=tostring(k)..'='..(type(v)=='table' and '{}' or
tostring(v)) end table.sort(r) log(table.concat(r,',')) end
<block> <block> for _,f in ipairs(fs) do log(f()) end log(m,n,s,u,a,b,c,unpack(list)) dump(map) return out`},
	"block": {"<stmt>", "<stmt> <stmt>", "<stmt> <stmt> <stmt>"},
	"stmt": {"log(<any>);", "<assign>;", "<assign>;", "<assign>;", "<control>", "<control>", "<table>;", "<closure>;",
		"log(<values>);", "log(<library>);", "log((pcall(function() log(<risky>) end)));", "<meta>;", "<coroutine>;"},
	"assign": {"<var>=<any>", "<var>=<logic>", "<var>,<var>=<values>", "<target>,<target>,<target>=<values>", "m=<num>",
		"m,n=n,m", "a,b,c=c,a,b", "m,n=<num>,<num>", "s,u=u,s", "u=<str>", "<target>=<any>", "<target>=<values>",
		"local <var>", "local <var>,<var>=<values>", "local <var>=<logic>", "local a local b", "<var>=nil",
		"map.x,map=<any>,{}", "m,map[m]=<small>,<any>", "local goto=<any> map.goto=goto"},
	"control": {"do <block> end", "if <any> then <block> end", "if <logic> then <block> else <block> end",
		"if <bool> then <stmt> elseif <logic> then <stmt> else <stmt> end",
		"for i=<bound>,<bound> do log(i) <stmt> end", "for i=<bound>,<bound>,<step> do log(i) i=0 end",
		"do local i=0 while i<2 and <any> do i=i+1 <block> end end",
		"do local i,z=0 repeat local a log(a) i=i+1 <stmt> a=i until i>1 or <any> end",
		"do local i,z=0 while true do local b log(b) b=i i=i+1 if i>2 then break end <stmt> end end",
		"for k,v in ipairs({<values>}) do log(k,v) <stmt> if <any> then break end end",
		"for k,v in next,{<num>,<str>} do log(k,v) end", "for k in next,list,nil do log(k) end",
		"for k,v,w,x in pass(next,list) do log(k,v,w,x) end", "for k in next,pass(list) do log(k) end",
		"do local z=1 if <any> then z=nil end local y log(z,y) end"},
	"table": {"map[<key>]=<any>", "map[<key>]=nil", "list[#list+1]=<num>", "table.insert(list,<num>)",
		"table.insert(list,<one>,<num>)", "log(table.remove(list))", "log(table.remove(list,<bound>))",
		"table.sort(list)", "table.sort(list,function(x,y) return x>y end)", "dump(<constructor>)", "map=<constructor>",
		"for k in pairs(map) do if k~=<key> then map[k]=nil end end", "log(table.maxn(map),rawget(map,<key>))",
		"for k,v in pairs(list) do log(k,v) if k==#list then table.remove(list) end end", "rawset(map,<key>,<any>)",
		"do local t={} for i=5,1,-1 do t[i]=i end t[<far>]=1 table.insert(t,<num>) log(#t,unpack(t)) dump(t) end",
		"do local t={[<far>]=1} table.insert(t,<num>) log(#t,t[1],cjson.encode(list)) end",
		"log(unpack(map,<bound>,<bound>))", "dump(cmsgpack.unpack(cmsgpack.pack(<constructor>)))"},
	"constructor": {"{}", "{<values>}", "{x=<any>,<values>}", "{[<key>]=<any>,[<key>]=<any>}", "{<any>,y=pass(<values>)}",
		"{<any>,[<key>]=<any>,<values>}", "{<fifty>,<values>}", "{<fifty>,x=<any>,[<far>]=<any>}"},
	"fifty": {strings.Repeat("7,", 49) + "8"},
	"closure": {"fs[#fs+1]=function() return a,m end",
		"for i=1,2 do local z=<any> fs[#fs+1]=function() i=i+1 return i,z end end",
		"for i=1,3 do if <any> then local z=i fs[#fs+1]=function() return z end break end end",
		"repeat local z=<any> fs[#fs+1]=function() return z end until z or true",
		"do local function f(a,b) <block> return <values> end log(f(<values>)) end",
		"do local function f(a,b) local z=<any> b=pass(<any>) return z,a,b end log(f(<values>)) end",
		"do local function f(c,...) <stmt> local a,b=... return <varargs> end log(f(<values>)) end",
		"do local pass=function(...) return 1,pass(...) end log(pass(<values>)) end",
		"do local o={v=<any>} function o:get(a) return self.v,a end log(o:get(<values>)) end",
		"log(pcall(function() <block> error(<message>) end))",
		"log(xpcall(function() <stmt> error('e',0) end,function(e) return e..m end))"},
	"message": {"'e',0", "'e'", "m"},
	"varargs": {"...", "(...)", "a,b,...", "...,c", "select('#',...)", "select(<one>,...)", "unpack({...},1,2)",
		"pass(...)", "(...) and b", "select(-1,c,...)"},
	"meta": {"log(setmetatable({},{__index=map})[<key>])", "setmetatable({},{__newindex=map})[<key>]=<any>",
		"log(setmetatable({},{__index=function(_,k) return k end})[<key>])", "log(<object><op><operand>)",
		"log(<operand><op><object>)", "log(-<object>,#<object>,<object>..<str>,<num> ..<object>)",
		"log(<object>(<values>))"},
	"object": {"setmetatable({},{__add=pass,__sub=rawequal,__mul=rawequal,__div=rawequal,__mod=pass,__pow=rawequal," +
		"__unm=type,__len=type,__concat=rawequal,__call=pass})"},
	"coroutine": {"log(coroutine.wrap(function(...) return ... end)(<values>))",
		"do local co=coroutine.create(function(a) local b,c=coroutine.yield(<values>) log(a,b,c) return <values> end) " +
			"log(coroutine.resume(co,<values>)) log(coroutine.resume(co,<values>)) log(coroutine.resume(co)) end",
		"for a,b in coroutine.wrap(function() for i=1,2 do coroutine.yield(i,<any>) end end) do log(a,b) end",
		"do local f=coroutine.wrap(function() return coroutine.yield(<values>) end) log(f()) log(f(<values>)) end",
		"log((pcall(coroutine.wrap(function() <stmt> error('e') end))),type(coroutine.running()))",
		"do local co=coroutine.create(function() local z=<any> fs[#fs+1]=function() return z end error('e',0) end) " +
			"log(coroutine.status(co),coroutine.resume(co)) log(coroutine.status(co)) end"},
	"library": {"tonumber(<str>)", "tonumber(<numeral>)", "tonumber(<numeral>,16)", "math.modf(<positive>)",
		"string.find(<str>,<pattern>)", "string.match(<str>,<pattern>,<bound>)", "string.byte(<str>,<bound>,<bound>)",
		"string.gsub(<str>,<pattern>,<replacement>)", "string.gmatch(<str>,<pattern>)()", "math.frexp(<num>)",
		"string.format('%<flags><verb>',<num>)", "string.format('%<flags><unsigned>',<positive>)",
		"string.format('%5s|%-5s|%.2s|%q',<str>,<num>,<str>,<str>)", "bit.band(<int>,<int>),bit.tohex(<int>)",
		"string.format('%.17g',<positive>^<small>)", "math.log10(10^<small>),math.log10(1e15)", "cjson.encode(<num>)",
		"math.fmod(<positive>,<nonzero>),math.mod(-5,3)", "table.concat(list,<str>,<one>)", "string.rep(<str>,<bound>)"},
	"flags":       {"", "5", "-5", "05", "+", " ", ".3", "8.2", "#", ".0", "+08.1"},
	"verb":        {"d", "i", "f", "e", "g", "G"},
	"unsigned":    {"x", "X", "o", "u"},
	"pattern":     {"'%d+'", "'(%a)(.?)'", "''", "'^.'", "'()0'", "'[^%s]*'", "'.-1'", "'%f[%w]%w'", "' '", "'.$'"},
	"replacement": {"'%0%0'", "'<%1>'", "string.upper", "{x='y'}", "7", "'',1"},
	"risky": {"<operand><op><nonzero>+0", "<any> .. <any>", "<any> < <any>", "#<var>", "-<var>+0", "(<any>)[<key>]",
		"(<any>)+1", "{[ <any> ]=1}", "(<numeral>)+0", "math.floor(<any>)+0", "<var>()"},
	"op":      {"+", "-", "*", "/", "%"},
	"operand": {"m", "<any>", "<numeral>"},
	"values":  {"<any>", "<any>,<any>", "<any>,<any>,<any>", "pass()", "<any>,pass(<values>)", "(pass(<values>))"},
	"any": {"<var>", "<var>", "nil", "true", "false", "<num>", "<str>", "<bool>", "(<logic>)", "(<logic>)", "map[<key>]",
		"map.x", "(pass(<values>))", "list[<bound>]"},
	"logic": {"<any> and <any>", "<any> or <any>", "<any> and <any> or <any>", "<any> or <any> and <any>"},
	"bool": {"(not <any>)", "(<any>==<any>)", "(<any>~=<any>)", "(<num> < <num>)", "(<num> >= <num>)",
		"(<str> <= <str>)"},
	"var":    {"a", "b", "c"},
	"target": {"<var>", "<var>", "map.x", "map.y", "map[<key>]"},
	"key":    {"1", "2", "3", "4", "0", "-1", "1.5", "'x'", "'1'", "true", "<far>", "<small>", "s"},
	"far":    {"100", "20260101", "1e9", "2^40"},
	"num": {"m", "n", "<small>", "<positive>", "(<num>+<num>)", "(<num>-<digits>)", "(<num>*<nonzero>+0)", "(- <num>+0)",
		"(<num>/<nonzero>+0)", "(<num>%<nonzero>)", "(<digits>%<nonzero>)", "(<digits>^2)", "(-<digits>+0)", "#<str>",
		"#list", "(math.floor(<num>)+0)", "math.max(<num>,<digits>)", "math.abs(<digits>)", "(<any> and <num> or <num>)"},
	"int":      {"<small>", "<digits>", "-1", "0xffffffff"},
	"small":    {"1", "2", "3", "5", "0", "(-2)"},
	"positive": {"1", "0.1", "1.1", "2.5", "010", "0010", "0x1F", "1e3", ".5", "1e15", "123456789012", "7"},
	"nonzero":  {"2", "3", "(-3)", "0.1", "'010'", "1e3"},
	"digits":   {"ARGV[1]", "'12'", "' 5 '", "'0x10'", "'1e2'", "'-08'", "'0017'"},
	"numeral":  {"<digits>", "'0b1'", "'0o7'", "'1_0'", "''", "'1e'", "'5.'", "'0x'", "'+3'", "'1 2'", "'0x1.8'", "'ff'"},
	"one":      {"1", "'1'", "'01'"},
	"bound":    {"1", "2", "3", "0", "-1", "'2'", "ARGV[2]", "1.5"},
	"step":     {"1", "-1", "'2'", "0.5"},
	"str": {"s", "u", "''", "'a1 b0'", "<digits>", "(<str>..<str>)", "(<num> ..<str>)", "tostring(<any>)", "type(<any>)",
		"(<str>):upper()", "(<str>):sub(<bound>,<bound>)", "(<str>):reverse()", `'\65\n\"'`, "[[a]b]]"},
}

// generate returns the program for a seed.
func generate(seed uint64) string {
	const maxDepth = 8
	random := rand.New(rand.NewPCG(seed, 0))
	var program strings.Builder
	var expand func(choices []string, depth int)
	expand = func(choices []string, depth int) {
		choice := choices[0]
		if depth < maxDepth {
			choice = choices[random.IntN(len(choices))]
		}
		for i, part := range strings.Split(choice, "<") {
			if name, rest, ok := strings.Cut(part, ">"); i > 0 && ok && grammar[name] != nil {
				expand(grammar[name], depth+1)
				part = rest
			} else if i > 0 {
				program.WriteByte('<') // Lua's operator
			}
			program.WriteString(part)
		}
	}
	expand(grammar["program"], 0)
	return program.String()
}
