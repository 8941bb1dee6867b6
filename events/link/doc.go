// Package link estimates the network path to one peer, and derives timeouts from the estimate.
//
// A process keeps one [Estimate] for each peer. Everything that waits for that peer uses it, so that no fixed time
// assumes a fast link. The package has no clock and no network: the caller reports each exchange with its times.
//
// The hedge delay is how long a sender waits for one peer before it tries another as well. The distance is the shortest
// recent round trip, which unlike the average does not grow with load. Read link.go first.
//
// TCP reports every loss, so nothing is sent twice over it. The bus may lose a message silently. A proposer therefore
// repeats a phase there after two hedge delays, but not while its link carries a long message or requests are queued
// for it. A read that is overdue by as much stops counting against the window of messages in flight once its node
// responds again.
//
// # Long messages
//
// While a long request or reply occupies the connection to a peer, short requests use a second one. Writes whose order
// matters stay on the first.
//
// The bus has one connection, and delivers only whole messages. A node therefore announces a long reply with a short
// message before it, if the last token of the reply subject begins with +. The notice is + and the size in bytes.
//
// # Changing distances
//
// The choice of a coordinator uses a distance only once several round trips have been nearly equal, because those of an
// overloaded machine are not. While writes arrive, a node pings its far peers every 5 s, so it notices when they come
// nearer.
//
// When a link becomes slow, the near nodes take over a key while the far one still has an accept in transit. A proposer
// whose quorum is far therefore stores its own copy only after another owner has. If the others reject the accept, it
// has had no effect. After two lost rounds the far proposer gives up, and the sender turns to the new coordinator.
package link
