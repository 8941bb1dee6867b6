package archive

import (
	"bytes"
	"slices"

	"dht/nodes/history"
)

// digest summarizes the keys in a part of an immutable file, so that later backward scans for other keys can skip it.
// The part is either the end of a segment that a merge has replaced (a retired segment), or one [block] of a thin file,
// which is old history without its busiest keys.
// Digests exist only in memory, and are guarded by [Archive.scanMu].
type digest struct {
	from    int64    // in a retired segment, it covers the lines from this offset on
	folders [][]byte // the first folders of the keys; the list is incomplete if it has maxFolders
	keys    history.KeyFilter
}

const (
	// maxFolders limits the folders that a digest lists. A key's first folder is the key up to its first separator,
	// such as "users/"; see [history.Folder].
	maxFolders = 32
	// filterShare is the ratio of a file's size to that of its filter, so 1 GB of history takes up to 2 MB.
	filterShare = 512
)

// newDigest returns the digest for a file or block of the given size. It covers no lines yet.
func newDigest(size int64) *digest {
	return &digest{from: endOfSegment, keys: make(history.KeyFilter, 1+size/filterShare)}
}

func (d *digest) add(key []byte) {
	d.keys.Add(key)
	if folder := history.Folder(key, 0); !d.mayHaveFolder(folder) {
		d.folders = append(d.folders, bytes.Clone(folder))
	}
}

func (d *digest) mayHaveFolder(folder []byte) bool {
	return len(d.folders) == maxFolders ||
		slices.ContainsFunc(d.folders, func(f []byte) bool { return bytes.Equal(f, folder) })
}

// mayMatch reports whether q may select any of the lines.
func (d *digest) mayMatch(q *history.Query) bool {
	// q also selects the intents of all keys, and a digest does not record intents.
	if q.Intents {
		return true
	}
	if len(q.Keys) > 0 {
		return slices.ContainsFunc(q.Keys, func(key []byte) bool {
			return d.mayHaveFolder(history.Folder(key, 0)) && d.keys.MayContain(key)
		})
	}

	// A prefix either includes a whole first folder, as "users/a" does, or is the start of one, as "us" is.
	return d.mayHaveFolder(history.Folder(q.Prefix, 0)) ||
		slices.ContainsFunc(d.folders, func(f []byte) bool { return bytes.HasPrefix(f, q.Prefix) })
}
