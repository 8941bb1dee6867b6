//go:build cgo && !netgo

package app

// hasSystemResolver reports whether Go can ask the C library, as it does on Android if it was built there.
const hasSystemResolver = true
