// Package keycmd implements the commands that read and write keys: put, get, incr, delete, keys, explain, history,
// restore, undo, dump and load.
//
// The work is done by packages client and restore. This package parses the flags, asks for confirmation, and words the
// results. Keys and values are escaped before they reach a terminal, and a command whose result may lack keys says so.
//
// Each command has a file of its name. Read put.go first, which is the simplest. The commands that read the past rely
// on history, the overwritten values that the nodes keep; docs/design/history.md explains it.
package keycmd
