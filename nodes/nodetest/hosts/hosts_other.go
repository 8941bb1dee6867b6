//go:build !linux

package hosts

import (
	"errors"
	"net/netip"
)

// Network is a stub, because hosts need Linux.
type Network struct{}

// Host is one machine of a [Network].
type Host struct{}

// Open returns [errors.ErrUnsupported].
func Open(bool, uint64) (*Network, error) { return nil, errors.ErrUnsupported }

// Add returns [errors.ErrUnsupported].
func (*Network) Add() (*Host, error) { return nil, errors.ErrUnsupported }

// Close does nothing.
func (*Network) Close() error { return nil }

// Addr returns the zero address.
func (*Host) Addr() netip.Addr { return netip.Addr{} }

// Set does nothing.
func (*Host) Set(Link) {}

// Traffic is always zero.
func (*Host) Traffic() Traffic { return Traffic{} }

// Move returns [errors.ErrUnsupported].
func (*Host) Move() error { return errors.ErrUnsupported }

// Do returns [errors.ErrUnsupported] without running the function.
func (*Host) Do(func() error) error { return errors.ErrUnsupported }
