// Package disk measures the file system of a data directory, and estimates how much of it records need.
package disk

// Usage describes a file system. The zero value means that it could not be measured.
type Usage struct {
	Free, Size int64  // bytes; Free is what an unprivileged user may write
	Remote     string // the kind of storage if it is not a local disk, such as "NFS"
}

// ProbeVerb is the management verb that makes a node try a write, and then return its info. A node that is idle does
// not notice otherwise that its disk has become read-only.
const ProbeVerb = "probe-disk"

const (
	// SpareSpace is the free space that moving keys must leave, for new writes and for merging the journal.
	SpareSpace = 64 << 20
	// recordOverhead is about what a line of the journal adds to a key and its value.
	recordOverhead = 100
)

// Needed estimates the disk space for so many keys, whose keys and values add up to bytes. It assumes binary values,
// which the journal stores in base64.
func Needed(keys int, bytes int64) int64 { return bytes + bytes/3 + int64(keys)*recordOverhead }
