// Package store keeps a node's records in a journal, with an index in memory. A [Journal] writes to a [Log]: a data
// directory of JSON Lines, or a JetStream stream (package stream). The files and lines are specified in
// docs/reference/data-format.md.
//
// Concurrent writers share one fsync. The store does not compare versions, which is the job of [events.Change], and
// knows neither the network nor placement. Package segment implements the lines and files, package index the index, and
// package archive the history.
//
// Read journal.go first, which states the invariants. Then follow a write through commit.go and files.go, a start
// through load.go, and compaction through merge.go.
//
// # Words
//
// A segment is one file of the log. Only the last, active one is appended to; the others are sealed by a final line. A
// merge rewrites sealed segments without their obsolete lines. A tombstone records a delete. A dropped line records
// only that this node no longer holds a key. A note is a write of the metadata, [Ownership].
//
// # Durability
//
// A change is complete, and visible to readers, only after its batch is synced. On start, whatever a crash left of the
// last, unacknowledged batch is truncated. Any other damage is corruption, and is reported by file and line. The damage
// may hide a write of any key. So until [Repair], a read fails with [events.ErrCorrupt] unless the key has an intact
// record after the damage. It never reports the key as absent, and never returns an older value.
//
// The first line of a batch records its offset. The line that seals a segment records its offset and its segment.
// node.json records the end of the journal at each start and clean stop. A mismatch is damage: it shows lines that were
// removed or inserted, a renamed segment, or a missing end.
//
// Some damage is indistinguishable from a crash, and is not detected: after a crash, missing last lines, a missing
// last segment, or sectors of the last batch that read as unwritten. This affects only what was written since the last
// start or clean stop. In a segment from which lines were already removed, a missing end is detected only if it is
// longer than those lines.
//
// # Failures
//
// A full disk (no space, over quota, file too large) makes the journal read-only. The partial write is undone durably
// before anything else is written, reads continue, and the journal checks for space once a second. With
// [Options.SpareSpace], deletes, releases of locks and writes of node.json still succeed and merges free their space;
// values are refused until the spare space is restored.
//
// The journal is also read-only when the system remounts the disk read-only. A start on such a disk, or with
// [Options.ReadOnly], serves the existing records. Without a free file descriptor the active segment keeps growing,
// and merges wait. A failed sync is never retried: nothing more is written or acknowledged, and [Journal.Failed] tells
// the process to exit.
//
// The journal checks that its files are still at their paths. It checks the lock and the active segment before a batch,
// at most every 2 ms. It checks the directory and the sealed segments before a merge, and once a minute. If one was
// moved, removed, replaced or resized, writes stop. Reads continue, because the process may hold the only remaining
// copy.
//
// On Windows an open file that cannot be replaced is first renamed to name.old. The next start recovers from a crash
// in between.
//
// # Merges
//
// Sealed segments are merged in the background when that frees a quarter of the live data, and at least 2 MiB. For
// long values, whose lines have little overhead, the threshold is three quarters of their size.
//
// A tombstone or dropped line is removed when it is old enough, [Journal.Forget] allows it, and no segment still holds
// an older record of its key. The last condition is met once every older segment has been merged after the line's own
// segment was sealed. If only that condition keeps a merge from freeing a quarter of the live data, the oldest segment
// that is in the way is merged. A damaged segment is left untouched, and so are the tombstones after it.
package store
