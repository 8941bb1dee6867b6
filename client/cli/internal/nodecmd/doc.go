// Package nodecmd implements the commands that set up, run and check nodes: node, broker, init, join, reconnect,
// certs, revoke, recover, users, doctor, fsck and journal.
package nodecmd
