// Package monitorcmd implements the commands that observe a running cluster: status, top, monitor, watch and ui.
// work and log are here too, because they run commands as watch does.
//
// Package monitor gathers and judges the data, and this package prints it. monitor shows requests and their answers,
// while watch shows the changes that they cause. Both need the bus, and both say when they may have missed something.
//
// Each command has a file of its name. Read status.go first.
package monitorcmd
