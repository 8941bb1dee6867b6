// Package keycmd implements the commands that read and write keys.
package keycmd
