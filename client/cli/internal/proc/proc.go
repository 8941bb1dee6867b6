// Package proc starts child processes so that they stop with their parent, as far as each operating system allows.
//
// [Command] and [Shell] run a command line in the background, for dht up, dht watch --exec and dht bench. [Exec] serves
// dht run. A [Job] serves dht lock and dht run --restart, which must also stop every descendant of their command; a
// [Tree] finds those.
package proc

import "regexp"

// simpleCommand matches a command without shell syntax.
var simpleCommand = regexp.MustCompile(`^[\w./-]+( [\w./:=@%,+-]+)*$`)
