// Package lua runs the Lua scripts of EVAL as Redis 7 does, with limits on steps, memory and time.
//
// [Compile] compiles a script once, and [Machines.Do] runs it. The package has no access to keys: it passes the
// script's commands to [Run.Call], and writes the result as a Redis reply. A script that exceeds a limit is stopped,
// and the caller must discard its writes.
//
// The language is Lua 5.1 with the libraries that Redis has: base, table, string, math, coroutine, bit, cjson,
// cmsgpack and redis, but not struct. There is no os, no io, and no bytecode is loaded. Scripts are isolated from
// each other: they cannot write globals or change a library.
//
// The interpreter is gopher-lua. It does not count memory, and differs from Lua 5.1 in many details, so a script is
// rewritten before it is compiled, and the libraries are implemented here. TestDo_MatchesRedis compares the result
// with redis-server on generated programs.
//
// Read machine.go first, then budget.go for the limits, and rewrite.go for the changes to a script. Most other files
// implement one library each. Their functions follow gopher-lua's convention: they take the arguments from the Lua
// stack, push the results, and return the number of results. RaiseError, ArgError and Error panic, so they do not
// return.
//
// docs/reference/redis.md lists the differences that remain.
package lua
