// Package nodecmd implements the commands that set up, run and check nodes: node, broker, init, certs, users, doctor,
// fsck and journal.
package nodecmd
