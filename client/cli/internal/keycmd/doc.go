// Package keycmd implements the commands that read and write keys: put, get, delete, keys, explain, dump, load, scatter
// and demo.
package keycmd
