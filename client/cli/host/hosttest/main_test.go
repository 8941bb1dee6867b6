package hosttest_test

import (
	"testing"

	"dht/nodes/nodetest/needs"
)

func TestMain(m *testing.M) {
	needs.Isolate()
	m.Run()
}
