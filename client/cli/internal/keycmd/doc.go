// Package keycmd implements the commands that read and write keys: put, get, incr, delete, keys, explain, history,
// restore, dump, load and run.
package keycmd
