//go:build !cgo || netgo

package app

const hasSystemResolver = false
