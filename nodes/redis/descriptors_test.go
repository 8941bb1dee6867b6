//go:build unix

package redis_test

import (
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"dht/nodes/nodetest/needs"
)

// With few file descriptors and many idle clients, a node refuses the excess clients with an error, keeps descriptors
// in reserve, and still stores values.
func TestDescriptors_IdleClients(t *testing.T) {
	if testing.Short() {
		t.Skip("needs another program")
	}
	addr, none := needs.Addr(t), needs.Addr(t)
	cmd := exec.Command("sh", "-c", `ulimit -n 64 && exec "$0" -test.run '^$'`, os.Args[0])
	cmd.Env = append(os.Environ(), "DHT_TEST_NODE="+strings.Join([]string{"owner", addr, none, filepath.Join(t.TempDir(), "owner")}, " "))
	cmd.Stderr = os.Stderr
	in, err := cmd.StdinPipe()
	if err == nil {
		err = cmd.Start()
	}
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		in.Close()
		if err := cmd.Wait(); err != nil {
			t.Errorf("the node exited with %v", err)
		}
	})
	awaitListener(t, addr)
	v := connect(t, addr)
	v.want("PING", "+PONG\r\n")
	for range 200 {
		conn, err := net.Dial("tcp", addr)
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
	}
	late := connect(t, addr)
	if got := late.reply(); got != "-ERR max number of clients reached\r\n" {
		t.Errorf("an excess client got %q, want the error about max clients", got)
	}
	if _, err := late.in.ReadByte(); err == nil {
		t.Error("the excess client's connection is still open")
	}
	if files, err := os.ReadDir(fmt.Sprintf("/proc/%d/fd", cmd.Process.Pid)); err == nil && len(files) > 48 {
		t.Errorf("%d of 64 descriptors are in use, want at most 48", len(files))
	}
	v.want("SET k v", "+OK\r\n")
	v.want("GET k", "$1\r\nv\r\n")
}
