package host

import (
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"dht/nodes/nodetest/needs"
)

// TestNode_ReadOnlyDisk: the kernel makes a disk read-only after a fault. Reads go on, writes are refused by name, and the
// node starts again there.
func TestNode_ReadOnlyDisk(t *testing.T) {
	needs.Programs(t, "mkfs.ext4", "mount")
	mounted := mountDisk(t)
	folder := filepath.Join(mounted, "linux")
	node := openOne(t, folder)
	defer http.DefaultClient.CloseIdleConnections()
	if status, text := asking(t, node)("PUT", "v1/keys/k", "v"); status != 200 {
		t.Fatalf("a put: %d %s", status, text)
	}
	if out, err := exec.Command("mount", "-o", "remount,abort", mounted).CombinedOutput(); err != nil {
		t.Fatalf("let the disk fail: %v, %s", err, out)
	}
	readsOnly := func() {
		t.Helper()
		ask := asking(t, node)
		for range 2 {
			if status, text := ask("PUT", "v1/keys/k", "new"); status != 503 || !strings.Contains(text, "readonly") {
				t.Errorf("a put: %d %s", status, text)
			}
		}
		if status, text := ask("GET", "v1/keys/k", ""); status != 200 || !strings.Contains(text, "v") {
			t.Errorf("a get: %d %s", status, text)
		}
		if status, text := ask("GET", "readyz", ""); status != 503 || !strings.Contains(text, "node is read-only") {
			t.Errorf("readyz: %d %s", status, text)
		}
		if status, text := ask("GET", "v1/status", ""); status != 200 || !strings.Contains(text, `"unready":"node is read-only`) {
			t.Errorf("the node says of itself: %d %s", status, text)
		}
		select {
		case err := <-node.Failed():
			t.Errorf("the node ends: %v", err)
		default:
		}
		if err := node.Close(); err != nil {
			t.Errorf("close: %v", err)
		}
	}
	readsOnly()
	node = openOne(t, folder)
	readsOnly()
}

// mountDisk makes a small file system of its own, on which a folder is returned.
func mountDisk(t *testing.T) string {
	t.Helper()
	image, folder := filepath.Join(t.TempDir(), "image"), t.TempDir()
	if err := os.WriteFile(image, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	if err := os.Truncate(image, 16<<20); err != nil {
		t.Fatal(err)
	}
	for _, command := range [][]string{{"mkfs.ext4", "-q", image}, {"mount", "-o", "loop,errors=remount-ro", image, folder}} {
		if out, err := exec.Command(command[0], command[1:]...).CombinedOutput(); err != nil {
			t.Skipf("a disk cannot be made here: %s: %v, %s", command[0], err, out)
		}
	}
	t.Cleanup(func() {
		if err := syscall.Unmount(folder, 0); err != nil {
			t.Error(err)
		}
	})
	return folder
}
