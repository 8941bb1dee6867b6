// Package script runs the Lua scripts of EVAL as Redis 7 does, within bounds.
//
// A script is compiled once, see [Compile], and run by one of a few [Machines]. It decides alone: what it calls is
// carried out by [Run.Call], and what it returns is a reply in the Redis protocol. One that takes too many steps,
// too much memory or too long is stopped, and [Machines.Do] returns an error: then nothing of it may count.
//
// The language is Lua 5.1 with the libraries that Redis has: base, table, string, math, coroutine, bit, cjson,
// cmsgpack and redis, but not struct. There is no os, no io, and no bytecode is loaded. Scripts see nothing of each
// other: they cannot write globals or change a library.
//
// The interpreter is gopher-lua. It does not count memory, so a script is rewritten before it is compiled: what may
// take much at a time, as joining strings does, becomes a call of a function that counts. The string library is our
// own, since that of gopher-lua takes strings for UTF-8, and its patterns have no bound.
package script
