package intent_test

import (
	"bytes"
	"slices"
	"strings"
	"testing"
	"time"

	"dht/events"
	"dht/events/intent"
)

// An intent that is too large must be refused before it is locked, whichever of its parts makes it so.
func TestIntent_MayExceed(t *testing.T) {
	escaped := bytes.Repeat([]byte{1}, events.MaxKey)
	long := events.Request{Update: events.UpdateSet, Value: make([]byte, 10_000)}
	version := events.LastAt(time.Now())
	for name, in := range map[string]intent.Intent{
		"fields": {
			Transaction: version,
			Undo:        events.Request{Update: events.UpdateSet, Expires: 1 << 60, Written: version},
			Redo:        events.Request{Update: events.UpdateSet, Expires: 1 << 60, Touch: true},
		},
		"the primary":       {Primary: escaped},
		"long secondaries":  {Secondaries: slices.Repeat([][]byte{escaped}, 255)},
		"short secondaries": {Secondaries: slices.Repeat([][]byte{{0xff}}, 10_000)},
		"the old value":     {Undo: long},
		"the new value":     {Redo: long},
		"the author":        {Redo: events.Request{Author: events.Author(strings.Repeat("a", 10_000))}},
	} {
		in.State = intent.Committed
		if size := len(in.Encode()); !in.MayExceed(size - 1) {
			t.Errorf("%s: an intent of %d bytes certainly fits into less", name, size)
		}
	}
}
