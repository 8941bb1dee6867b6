package dhttest_test

import (
	"testing"

	"dht/client/dhttest"
)

// This example is a test, because NewCluster needs one.
func TestSurvivesAStoppedNode(t *testing.T) {
	cluster := dhttest.NewCluster(t, 3, dhttest.Copies(3))
	if _, err := cluster.Client().Put(t.Context(), []byte("greeting"), []byte("hello")); err != nil {
		t.Fatal(err)
	}
	cluster.Nodes[0].Stop()
	got, err := cluster.Client().Get(t.Context(), []byte("greeting"))
	if err != nil || string(got.Value) != "hello" {
		t.Fatalf("got %q, %v", got.Value, err)
	}
	cluster.Nodes[0].Start()
}
