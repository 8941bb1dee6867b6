//go:build !linux

package store

import "errors"

func preallocate(File, int64, int64) error { return errors.ErrUnsupported }
