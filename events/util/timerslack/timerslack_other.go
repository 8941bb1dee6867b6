//go:build !linux

package timerslack

import "errors"

func relax() error { return errors.ErrUnsupported }
