package dhttest_test

import (
	"fmt"
	"io"
	"net"
	"strings"
	"testing"

	"dht/client/dhttest"
)

// Once a restarted node is ready, a transaction that needs it succeeds through another node.
func TestNode_IsUsableWhenReady(t *testing.T) {
	if testing.Short() {
		t.Skip("restarts a node many times")
	}
	c := dhttest.NewCluster(t, 3, dhttest.Copies(1))
	for restart := range 20 {
		c.Nodes[2].Stop()
		c.Nodes[2].Start()
		conn, err := net.Dial("tcp", c.Nodes[restart%2].Redis)
		if err != nil {
			t.Fatal(err)
		}
		fmt.Fprint(conn, "MULTI\r\nEXISTS a b c d e f g h i j k l m n o p q r s t\r\nEXEC\r\nQUIT\r\n")
		replies, err := io.ReadAll(conn)
		if conn.Close(); !strings.Contains(string(replies), "*1\r\n:0\r\n") {
			t.Errorf("after restart %d: %q, %v", restart, replies, err)
		}
	}
}
