package tcp

import (
	"errors"
	"testing"
)

func TestFootprint_SharedByAllClients(t *testing.T) {
	shared := newRooms().steps
	first, second, third := footprint{shared: shared}, footprint{shared: shared}, footprint{shared: shared}
	if err := first.add(maxStepBytes, maxStepBytes); err != nil {
		t.Fatalf("the largest transaction: %v", err)
	}
	if err := second.add(0, maxStepBytes); !errors.Is(err, errStepMemory) {
		t.Errorf("a large transaction beside it: %v", err)
	}
	if err := third.add(0, freeStepBytes); err != nil {
		t.Errorf("a small transaction beside it: %v", err)
	}
	if first.release(); third.add(0, maxStepBytes/2) != nil {
		t.Errorf("after it has ended: %v", third.err)
	}
}
