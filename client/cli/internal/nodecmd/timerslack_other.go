//go:build !linux

package nodecmd

import "errors"

func relaxTimers() error { return errors.ErrUnsupported }
