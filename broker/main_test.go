package broker_test

import (
	"testing"

	"dht/nodes/nodetest/needs"
)

func TestMain(m *testing.M) {
	needs.Isolate()
	needs.Overlap()
	m.Run()
}
