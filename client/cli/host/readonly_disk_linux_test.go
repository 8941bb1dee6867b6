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

// TestNode_ReadOnlyDisk makes the kernel remount a disk read-only after a fault. Reads keep working, writes fail as
// readonly, and the node can restart on that disk.
func TestNode_ReadOnlyDisk(t *testing.T) {
	needs.Programs(t, "mkfs.ext4", "mount")
	mounted := mountDisk(t)
	dir := filepath.Join(mounted, "linux")
	node := openOne(t, dir)
	defer http.DefaultClient.CloseIdleConnections()
	if status, text := httpCaller(t, node)("PUT", "v1/keys/k", "v"); status != 200 {
		t.Fatalf("a put: %d %s, want 200", status, text)
	}
	if out, err := exec.Command("mount", "-o", "remount,abort", mounted).CombinedOutput(); err != nil {
		t.Fatalf("let the disk fail: %v, %s", err, out)
	}
	checkReadOnly := func() {
		t.Helper()
		send := httpCaller(t, node)
		for range 2 {
			if status, text := send("PUT", "v1/keys/k", "new"); status != 503 || !strings.Contains(text, "readonly") {
				t.Errorf("a put: %d %s, want 503 read-only", status, text)
			}
		}
		if status, text := send("GET", "v1/keys/k", ""); status != 200 || !strings.Contains(text, "v") {
			t.Errorf("a get: %d %s, want 200", status, text)
		}
		if status, text := send("GET", "readyz", ""); status != 503 || !strings.Contains(text, "node is read-only") {
			t.Errorf("readyz: %d %s, want 503 read-only", status, text)
		}
		if status, text := send("GET", "v1/status", ""); status != 200 ||
			!strings.Contains(text, `"unready":"node is read-only`) {
			t.Errorf("status: %d %s; want read-only", status, text)
		}
		if info := node.node.Info(); !info.Unwritable || info.Unavailable {
			t.Errorf("unwritable = %v, unavailable = %v; want only the first", info.Unwritable, info.Unavailable)
		}
		select {
		case err := <-node.Failed():
			t.Errorf("the node failed: %v", err)
		default:
		}
		if err := node.Close(); err != nil {
			t.Errorf("close: %v", err)
		}
	}
	checkReadOnly()
	node = openOne(t, dir)
	checkReadOnly()
}

// A node whose sync has failed answers until it has shut down. A drain must not count on it for that moment.
func TestNode_FailedDiskIsUnavailable(t *testing.T) {
	node := openOne(t, t.TempDir())
	defer node.Close()
	if node.Info().Unavailable {
		t.Fatal("a healthy node reports that it is unavailable")
	}

	node.journal.Fail(syscall.EIO)
	if !node.Info().Unavailable {
		t.Error("the node does not report that it is unavailable")
	}
}

// mountDisk mounts a small new file system and returns its mount point.
func mountDisk(t *testing.T) string {
	t.Helper()
	image, dir := filepath.Join(t.TempDir(), "image"), t.TempDir()
	if err := os.WriteFile(image, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	if err := os.Truncate(image, 16<<20); err != nil {
		t.Fatal(err)
	}
	for _, command := range [][]string{{"mkfs.ext4", "-q", image},
		{"mount", "-o", "loop,errors=remount-ro", image, dir}} {
		if out, err := exec.Command(command[0], command[1:]...).CombinedOutput(); err != nil {
			t.Skipf("a disk cannot be made here: %s: %v, %s", command[0], err, out)
		}
	}
	t.Cleanup(func() {
		if err := syscall.Unmount(dir, 0); err != nil {
			t.Error(err)
		}
	})
	return dir
}
