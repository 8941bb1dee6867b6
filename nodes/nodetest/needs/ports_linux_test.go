package needs

import (
	"net"
	"os/exec"
	"sync"
	"testing"
)

func TestAddr_IsFreeWhileProcessesStart(t *testing.T) {
	Programs(t, "true")
	var starting sync.WaitGroup
	t.Cleanup(starting.Wait)
	for range 4 {
		starting.Go(func() {
			for t.Context().Err() == nil {
				_ = exec.Command("true").Run()
			}
		})
	}

	for range 500 {
		l, err := net.Listen("tcp", Addr(t))
		if err != nil {
			t.Fatal(err)
		}
		_ = l.Close()
	}
}

func TestIsFree_NotWithAListener(t *testing.T) {
	port := Ports(t, 1)
	l, err := net.Listen("tcp", loopback(port))
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()

	if isFree(port) {
		t.Errorf("port %d has a listener, but is reported as free", port)
	}
}
