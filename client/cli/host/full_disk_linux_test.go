package host

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"dht/configs"
	"dht/nodes/nodetest/needs"
)

// openOne opens the only node of a cluster.
func openOne(t *testing.T, data string) *Node {
	t.Helper()
	c, err := configs.Parse("test", fmt.Appendf(nil,
		"name = \"one\"\nepoch = 1\n[[node]]\nname = \"linux\"\nrule = \"otherwise\"\n"+
			"bus = %q\nhttp = %q\ndata = %q\n", needs.Addr(t), needs.Addr(t), data))
	if err != nil {
		t.Fatal(err)
	}
	node, err := Open(context.Background(), Options{Config: c, Node: c.Nodes[0]})
	if err != nil {
		t.Fatal(err)
	}
	return node
}

// httpCaller returns a function that sends an HTTP request to the node.
func httpCaller(t *testing.T, node *Node) func(method, path, body string) (status int, answer string) {
	return func(method, path, body string) (status int, answer string) {
		t.Helper()
		r, err := http.NewRequestWithContext(t.Context(), method, node.PageURL()+path, strings.NewReader(body))
		if err != nil {
			t.Fatal(err)
		}
		response, err := http.DefaultClient.Do(r)
		if err != nil {
			t.Fatal(err)
		}
		defer response.Body.Close()
		text, err := io.ReadAll(response.Body)
		if err != nil {
			t.Fatal(err)
		}
		return response.StatusCode, string(text)
	}
}

// A node with a full disk reports that it is not ready, and why. Once space is freed it becomes ready again, even
// without a write.
func TestNode_FullDisk(t *testing.T) {
	if testing.Short() {
		t.Skip("slow")
	}
	dir := t.TempDir()
	if err := syscall.Mount("none", dir, "tmpfs", 0, "size=4m"); err != nil {
		t.Skipf("a small disk cannot be mounted here: %v", err)
	}
	defer syscall.Unmount(dir, 0)
	node := openOne(t, filepath.Join(dir, "linux"))
	defer node.Close()
	send := httpCaller(t, node)
	defer http.DefaultClient.CloseIdleConnections()
	if status, text := send("GET", "readyz", ""); status != 200 {
		t.Fatalf("before: %d %s, want 200", status, text)
	}
	if node.node.Info().WasFull {
		t.Error("WasFull is set on an empty disk")
	}

	filler := filepath.Join(dir, "filler")
	if err := os.WriteFile(filler, make([]byte, 4<<20), 0o600); err == nil {
		t.Error("the disk is not full")
	}
	for i, status := 0, 200; status == 200; i++ {
		var text string
		if status, text = send("PUT", fmt.Sprint("v1/keys/", i), strings.Repeat("v", 100_000)); status != 200 &&
			(status != 503 || !strings.Contains(text, "readonly")) {
			t.Fatalf("a put on a full disk: %d %s, want 503 read-only", status, text)
		}
	}
	if status, text := send("GET", "readyz", ""); status != 503 || !strings.Contains(text, "read-only") {
		t.Errorf("on a full disk: %d %s, want 503 read-only", status, text)
	}
	if status, text := send("GET", "v1/status", ""); status != 200 ||
		!strings.Contains(text, `"unready":"node is read-only`) {
		t.Errorf("status on a full disk: %d %s; want read-only", status, text)
	}
	if node.node.Info().Unwritable {
		t.Error("a full disk counts as unwritable, although it takes a new map")
	}
	if status, text := send("GET", "healthz", ""); status != 200 {
		t.Errorf("healthz on a full disk: %d %s; want 200", status, text)
	}
	if err := os.Remove(filler); err != nil {
		t.Fatal(err)
	}
	needs.Eventually(t, func() error {
		if status, text := send("GET", "readyz", ""); status != 200 {
			return fmt.Errorf("with free space again: %d %s", status, text)
		}
		return nil
	})
	if !node.node.Info().WasFull {
		t.Error("WasFull is not set after the disk was full")
	}
	if status, text := send("PUT", "v1/keys/k", "v"); status != 200 {
		t.Errorf("a put with free space again: %d %s", status, text)
	}
}

// A node that has filled its disk can delete its keys, also after a restart, and then accepts values again.
func TestNode_DeleteOnFullDisk(t *testing.T) {
	dir := t.TempDir()
	if err := syscall.Mount("none", dir, "tmpfs", 0, "size=4m"); err != nil {
		t.Skipf("a small disk cannot be mounted here: %v", err)
	}
	defer syscall.Unmount(dir, 0)
	defer http.DefaultClient.CloseIdleConnections()
	node := openOne(t, filepath.Join(dir, "linux"))
	defer func() { node.Close() }()
	send, value, keys := httpCaller(t, node), strings.Repeat("v", 20_000), 0
	for status := 200; status == 200; keys++ {
		status, _ = send("PUT", fmt.Sprint("v1/keys/", keys), value)
	}
	node.Close()
	if err := os.WriteFile(filepath.Join(dir, "filler"), make([]byte, 4<<20), 0o600); err == nil {
		t.Fatal("the disk is not full")
	}
	node = openOne(t, filepath.Join(dir, "linux"))
	send = httpCaller(t, node)
	for i := range keys - 1 {
		if status, text := send("DELETE", fmt.Sprint("v1/keys/", i), ""); status != 200 {
			t.Fatalf("delete %d of %d: %d %s, want 200", i, keys, status, text)
		}
	}
	for i := range keys / 2 {
		if status, text := send("PUT", fmt.Sprint("v1/keys/", i), value); status != 200 {
			t.Fatalf("put %d after the deletes: %d %s, want 200", i, status, text)
		}
	}
}
