//go:build !linux && !darwin && !windows

package sameuser

func methods() []method { return nil }
