// Package stream keeps a node's journal in a JetStream stream on external NATS servers, which replicate it, so that the
// node needs no disk. It implements [store.Log]. The names and messages are specified in docs/reference/data-format.md.
//
// Read stream.go first, and then publish.go. A note is a message with the journal's metadata, [store.Ownership].
//
// # Durability
//
// A record is stored when a majority of the stream's servers have acknowledged it. Each message carries the sequence
// number that it must follow, so if two processes act as the same node, one is refused and exits. An unacknowledged
// message is resent with the same ID until its outcome is known. Meanwhile writes wait and reads continue.
//
// # Compaction
//
// When the stream is more than twice the size of the live records, the live records of the oldest messages are
// rewritten and those messages are purged. A tombstone in the oldest message therefore hides nothing, and is dropped
// when it is old enough. The owner message is rewritten before a purge, because it also records the newest version ever
// stored.
//
// # Leases
//
// A key in a key-value bucket names the active process of each node. A process that has not renewed it for two seconds
// stops answering. Another process takes it over once it has seen it unchanged for 2.5 s in which the servers answered.
// The key itself lasts a minute, so that it outlasts an election of the servers. A process that finds no key waits
// until the previous lease cannot be in use. A process whose lease has lapsed first confirms through the stream that no
// other process has written.
// Clocks need only run at the same rate.
//
// A standby follows the stream meanwhile, and starts over if it has missed messages that were purged.
package stream
