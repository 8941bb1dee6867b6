// Package members tracks what a node knows about the other nodes of its cluster: the time and path of each one's last
// message, which map it uses, whether it holds misplaced records, and which newer maps were announced.
//
// A [Table] has no clock, goroutine or socket. The caller reports each message with its time, and packages replica and
// bus act on the result. Liveness steers requests, but never changes which node owns a key.
//
// Read table.go first: a [Table] collects the reports, and publishes a [View] for requests. change.go covers changes of
// the map, and olderstore.go gathers the evidence about the node's store. This package only learns of new maps. A
// majority of the voting nodes chooses each one by Paxos, so an epoch has one map; see mapchange.go in package paxos.
//
// # Words
//
// A node's info ([events.Info]) is its full description of itself, which it sends in answer to a query. A run is the ID
// of one process of a node. A path is the way that a message took: the bus (NATS) or TCP. A leaf is a node that only
// dials out, such as a phone, and its hub is the node that it is connected to.
//
// # Heartbeats
//
// A heartbeat names the node's process and map, and carries a digest of its settings. A node requests another's info
// when that changes, and polls four nodes in turn about every 12 s. Nodes with the same map answer in a constant size,
// so a restart costs each other node a few short messages.
//
// A leaf sends a heartbeat every ten seconds. The other nodes reply with their own, so its radio wakes once per
// interval. It subscribes only to the heartbeats of other leaves, and opens TCP connections on demand. For 30 s after a
// change of the map it runs at the normal rate. If its hub dies, it dials another within half a second, or within 20 s
// if the hub only stops answering, and sooner if a request is late. While it reaches none, it tries for 3 s plus ten
// round trips in every 10 s. When its connection closes, its subscriptions disappear from all NATS servers, and each
// node counts it as down by its own next heartbeat.
//
// A long message can silence a connection for many seconds. So a leaf keeps its connection while its own upload
// explains the silence, or while a node confirms over TCP that its heartbeats arrive. Embedded servers drop a silent
// route after at most 6 s, or after 30 s if the peer answers over TCP or there are more than 16 routes. They redial a
// missing route to such a peer within seconds.
//
// A starting node waits up to 5 s for its first route. Before it serves, it looks for a conflicting process and for a
// peer that knows its data directory to be outdated, for up to 250 ms plus the time to connect. It is ready once the
// nodes that are up have answered and confirmed that they count it as up, or after 10 s. A stopping node announces
// that, and keeps answering for one more round trip.
package members
