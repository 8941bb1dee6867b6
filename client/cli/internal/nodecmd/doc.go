// Package nodecmd implements the commands that set up, run and check nodes: node, broker, init, join, reconnect, certs,
// revoke, recover, users, doctor, fsck and journal.
//
// These commands manage one machine's files: the cluster file, certificates, logins and data directories. The server
// itself is package host. A join or a recovery can be repeated after an interruption. A data directory that a node must
// no longer use is "set aside": it is moved away, never deleted.
//
// Read node.go first, which runs a node. There are two ways to add a node that is in no cluster file:
//
//   - dht join uses a token of dht invite. It begins in join.go, and gets its credentials in enroll.go.
//   - dht node --join needs only the address of a NATS server, and begins in joiner.go.
//
// Both end in member.go, which adds the node to the cluster map. docs/design/trust.md explains tokens and the
// certificate authority (CA).
package nodecmd
