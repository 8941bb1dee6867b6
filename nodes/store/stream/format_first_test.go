package stream

import (
	"testing"

	"dht/events"
)

// TestOpen_FirstFormat opens a stream of release 0.1.0, whose owner messages have no field "format".
func TestOpen_FirstFormat(t *testing.T) {
	o := options(t)
	o.Owner.Map = events.MapID{Epoch: 1, Hash: 0xbc70f6e58cbb3c60}
	testReleasedFormatWith(t, o, "3f4739c", "", nil)
}
