// Package proc starts child processes so that they stop with their parent, as far as each operating system allows.
package proc

import "regexp"

// simpleCommand is a command without anything that only a shell understands.
var simpleCommand = regexp.MustCompile(`^[\w./-]+( [\w./:=@%,+-]+)*$`)
