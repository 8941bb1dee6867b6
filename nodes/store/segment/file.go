package segment

import "io"

// Handle is an open file, directory or lock.
type Handle interface {
	io.Closer
	// Named returns the size, and whether name still refers to this file. It needs no descriptor, and works after
	// Close.
	Named(name string) (size int64, same bool)
}

// File is an open file. ReadAt may be called concurrently with everything.
type File interface {
	Handle
	io.ReaderAt
	io.WriterAt
	Truncate(size int64) error
	Size() (int64, error)
	// Sync makes the data and size durable.
	Sync() error
}
