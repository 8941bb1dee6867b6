package store_test

import (
	"fmt"
	"strings"
	"sync/atomic"
	"testing"

	"dht/nodes/store"
	"dht/nodes/store/storetest"
)

// meteredFS counts the bytes written to new files, and remembers the largest
// write.
type meteredFS struct {
	store.FS
	written, largest atomic.Int64
}

func (fs *meteredFS) Create(name string) (store.File, error) {
	f, err := fs.FS.Create(name)
	return meteredFile{f, fs}, err
}

type meteredFile struct {
	store.File
	fs *meteredFS
}

func (f meteredFile) WriteAt(b []byte, off int64) (int, error) {
	n := int64(len(b))
	f.fs.written.Add(n)
	f.fs.largest.Store(max(f.fs.largest.Load(), n))
	return f.File.WriteAt(b, off)
}

// Long lines are written once: blanks ahead of them would take the disk as long again.
func TestJournal_LongValuesWrittenOnce(t *testing.T) {
	const many, size = 32, 128 << 10
	fs := &meteredFS{FS: storetest.NewDisk()}
	h := storetest.NewHarness(t, open(t, "data", store.Options{FS: fs}))
	for i := range many {
		h.Put(fmt.Sprint(i), strings.Repeat("a", size))
	}
	if n := fs.written.Load(); n > many*size*9/8 {
		t.Errorf("%d bytes are written for %d of values", n, many*size)
	}
}
