package host

import (
	"net"
	"testing"

	"dht/configs"
)

// On the machine of the active process, a standby finds the node's ports in use.
func TestStandby_PortInUse(t *testing.T) {
	active, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer active.Close()

	if err := checkStandbyAddresses(configs.Node{Name: "one", TCP: active.Addr().String()}); err != nil {
		t.Error(err)
	}
}
