// Package repair copies every record to its owners, and drops it from other nodes.
//
// One loop does all the work, with one request in flight. For each other node it compares summaries of the records that
// both own, finds the keys that differ (see package reconcile), and copies the newer records in both directions. After
// a start, an absence or a change of the map it first fetches what it lacks, and the other nodes hold back meanwhile. A
// record is copied unchanged, including its version, and the owner treats it like an accept from a coordinator, so
// repair needs no Paxos promise. The exceptions, such as a record that is already chosen (learn.go) or one that
// replaces a damaged record, are in ballotsToReach in package replica.
//
// A tombstone is dropped when all owners hold it or something newer, and anything older would be rejected. Age alone
// never makes that safe.
//
// The package has no sockets, goroutines or clock, and stores nothing: the caller supplies the means to send requests
// and to wait. See docs/design/repair.md.
//
// Read [Repair.Round] in repair.go first. It calls catchup.go (fetching after an absence), compare.go (comparing all
// keys), agree.go (single keys), purge.go (tombstones) and handover.go (records that belong elsewhere).
//
// # Finding differences
//
// A comparison goes through the keys that two nodes both own, in key order. A page is as much as the other node scans
// in 250 ms, or in 25 ms while it serves clients.
//
//  1. The other node returns a summary of the page: the number of records, and the sum of a hash of each key and
//     version. If the summaries are equal, the page is done.
//  2. Otherwise the node asks for a sketch, an invertible Bloom filter of 16 bytes per cell. Records that both nodes
//     have cancel out, and about 1.5 cells per difference reveal the hashes of the keys that differ. If the sketch is
//     too small, the node asks for one four times as large, or for a shorter page.
//  3. It lists the versions of those keys, fetches the newer records, and sends the ones that the other node lacks.
//
// If much of a page differs, the node lists all of it. If it has almost none of it, the listing includes the values.
//
// Each record travels once, because a node that is catching up fetches from one node after the other, the nearest
// first, and declines to be compared meanwhile. An earlier owner checks the version of each of its old copies at the
// new owners, and sends only what they lack.
//
// An owner rejects a copy that is older than a ballot it has promised. Such a key is read from all its owners, which
// writes it back under a new ballot. That costs about as much as a client's write. For a key that a node has just
// gained, only its promises under the current map count, so moved records are accepted unless the node restarts during
// the move. A value without a TTL needs no round if all other owners hold it and are a quorum.
//
// A node of release 0.2.0 answers a request for a summary without a value. It then gets digests of 512 keys and records
// as JSON.
//
// # Sharing the link and the processor
//
// One message is in flight at a time. A batch has 8 to 512 KiB, and is sized so that it occupies the link for 400 ms,
// or for two round trips if that is longer. Repair copies at most 32 MB a second.
//
// While either node serves clients, a batch has at most 64 KiB and takes 100 ms, and after each one repair pauses eight
// times as long as it has worked, up to 50 ms. Only records with too few copies are fetched without pauses. A long
// comparison yields to the other nodes' work every 10 s.
//
// A value of 32 KiB or more is not sent while its coordinator may still be delivering it. The coordinator knows when
// that is complete. Other nodes leave a new value alone for as long as it takes at 20 KiB/s.
//
// # Failures
//
// After a failure, the work with that node waits for half a second, and twice as long after each further one, up to a
// minute. The work with the other nodes continues. The log has one line when such a series begins, and one when it
// ends.
//
// # Progress
//
// A node counts the records that it lacks before it copies them, and 0 in dht status means that nothing is known to be
// missing. The count comes from summaries, so an outdated record may be added only when it is found. Events of type
// repair and metrics report the progress.
package repair
