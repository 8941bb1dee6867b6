//go:build !unix

package index

// newPage takes a page from the Go heap, where it counts for the collector's
// pace.
func newPage() ([]byte, error) { return make([]byte, pageSize), nil }

func freePage([]byte) error { return nil }

// discardFrom does nothing, because the heap takes back only whole pages.
func discardFrom([]byte, int) {}
