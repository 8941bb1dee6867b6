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

// Long lines are not preceded by padding, which would double the bytes written.
func TestJournal_LongValuesWrittenOnce(t *testing.T) {
	const count, size = 32, 128 << 10
	fs := &meteredFS{FS: storetest.NewDisk()}
	h := storetest.NewHarness(t, open(t, "data", store.Options{FS: fs}))
	for i := range count {
		h.Put(fmt.Sprint(i), strings.Repeat("a", size))
	}
	if n := fs.written.Load(); n > count*size*9/8 {
		t.Errorf("wrote %d bytes for %d bytes of values, want at most an eighth more", n, count*size)
	}
}
