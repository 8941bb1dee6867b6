// Package proc starts child processes so that they stop with their parent, as far as each operating system allows.
package proc

import "regexp"

// simpleCommand matches a command without shell syntax.
var simpleCommand = regexp.MustCompile(`^[\w./-]+( [\w./:=@%,+-]+)*$`)
