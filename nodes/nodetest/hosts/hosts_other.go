//go:build !linux

package hosts

import (
	"errors"
	"net/netip"
)

// Network is hosts that reach each other: not here.
type Network struct{}

// Host is one machine of a [Network].
type Host struct{}

// Open says that there are no hosts here.
func Open(bool, uint64) (*Network, error) { return nil, errors.ErrUnsupported }

// Add makes no host.
func (*Network) Add() (*Host, error) { return nil, errors.ErrUnsupported }

// Close has nothing to end.
func (*Network) Close() error { return nil }

// Addr is none.
func (*Host) Addr() netip.Addr { return netip.Addr{} }

// Set changes nothing.
func (*Host) Set(Link) {}

// Traffic is always zero.
func (*Host) Traffic() Traffic { return Traffic{} }

// Move goes nowhere.
func (*Host) Move() error { return errors.ErrUnsupported }

// Do runs nothing.
func (*Host) Do(func() error) error { return errors.ErrUnsupported }
