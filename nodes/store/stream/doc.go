// Package stream keeps a node's journal in a JetStream stream, on NATS servers that somebody runs already:
// they replicate it, and the node has no disk of its own.
//
// # The stream
//
// A node has one, named by cluster and node: dht_three_linux; where another cluster of that name was there first, or
// the cluster has a prefix, by that too: dht_mine_three_linux. Its messages are
//
//	dht.journal.linux.records  a batch: entries as on the bus, "found" with a value, "deleted" for a tombstone,
//	                           "not-stored" where the key is kept no longer
//	dht.journal.linux.owner    whose stream it is, as a folder's node.json says it
//
// The newest version of a key stands. Headers say how many entries there are (Dht-Entries), who wrote
// them (Nats-Msg-Id), and where a batch has several messages, which this one is (Dht-Part: 2/3): what does not
// follow its first part up to the last was never confirmed, and does not count.
//
// # What can be relied on
//
// Stored means acknowledged by the stream's majority. Each message carries the sequence that it must follow: of
// two processes that take themselves for the same node one is refused, and ends. A message without an
// acknowledgement is sent again under the same id until it is known whether it is in the stream; meanwhile
// writes wait, and reads go on.
//
// # What is cleaned up
//
// What still stands of the oldest messages is written anew, and they are purged, when the stream takes more than
// twice what is live. So a tombstone in the oldest message hides nothing, and may go when it is old enough. Before a
// purge the owner's note is written anew: it also knows the newest version that was ever recorded.
//
// # Who may write
//
// A key of the bucket dht_three says which process is the node. It expires after two seconds unless it is renewed;
// where the servers do not let it end, as their clock was set back, others take it after four. Who cannot renew it
// answers nothing. Who takes it waits until nobody else can go by it any more, unless it was given back; who takes it
// again first has the stream show that nobody else has written. Clocks need only run alike. Others that stand by follow
// the stream meanwhile. Where one has missed messages that were purged it begins anew.
//
// # What it is not
//
// It decides nothing: package store does, whose [store.Log] it implements. It imports that, package segment for
// places and lines, events, and the NATS client.
package stream
