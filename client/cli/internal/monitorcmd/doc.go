// Package monitorcmd implements the commands that observe a running cluster: status, top, monitor and watch.
package monitorcmd
