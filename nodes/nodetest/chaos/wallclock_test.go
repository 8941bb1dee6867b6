//go:build unix

package chaos_test

import (
	"encoding/binary"
	"encoding/json"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"dht/nodes/nodetest/needs"
)

// clockFile is the environment variable that names the file with a process's wall clock offset, in seconds.
const clockFile = "DHT_TEST_CLOCK"

// wallClock is added to package time. It maps the file into memory, so that reading the clock stays cheap.
const wallClock = `package time

import (
	"sync/atomic"
	"syscall"
	"unsafe"
)

var ahead = func() *int64 {
	name, ok := syscall.Getenv("` + clockFile + `")
	if !ok {
		return new(int64)
	}
	file, err := syscall.Open(name, syscall.O_RDONLY, 0)
	if err != nil {
		panic(name + ": " + err.Error())
	}
	defer syscall.Close(file)
	seconds, err := syscall.Mmap(file, 0, 8, syscall.PROT_READ, syscall.MAP_SHARED)
	if err != nil {
		panic(name + ": " + err.Error())
	}
	return (*int64)(unsafe.Pointer(&seconds[0]))
}()

func secondsAhead() int64 { return atomic.LoadInt64(ahead) }
`

// buildingClock serializes the builds. The first recompiles every package, and later ones use its cache.
var buildingClock sync.Mutex

// buildClock builds the program with a wall clock that can be set while it runs. As on a real machine, the monotonic
// clock is unaffected. An overlay patches package time, so the Go installation is not modified.
//
// That compiles nearly every package again, so the calling test runs only in the full tier of CI. TestSimulation_Clocks
// and the tests that set host.Options.Now guard each change.
func buildClock(t *testing.T) (program string) {
	t.Helper()
	needs.FullTier(t)

	buildingClock.Lock()
	defer buildingClock.Unlock()
	root, err := needs.InstalledGo(t, "env", "GOROOT").Output()
	if err != nil {
		t.Fatal(err)
	}
	source, dir := filepath.Join(strings.TrimSpace(string(root)), "src", "time"), t.TempDir()
	text, err := os.ReadFile(filepath.Join(source, "time.go"))
	if err != nil {
		t.Fatal(err)
	}
	const reads = "\nfunc Now() Time {\n\tsec, nsec, mono := runtimeNow()\n"
	if strings.Count(string(text), reads) != 1 {
		t.Fatal("time.Now has changed in this Go version: update the patch in buildClock")
	}
	replaced := map[string]string{}
	for name, text := range map[string]string{"wallclock.go": wallClock,
		"time.go": strings.Replace(string(text), reads, reads+"\tsec += secondsAhead()\n", 1)} {
		replaced[filepath.Join(source, name)] = filepath.Join(dir, name)
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	overlay, err := json.Marshal(map[string]any{"Replace": replaced})
	if err == nil {
		err = os.WriteFile(filepath.Join(dir, "overlay.json"), overlay, 0o600)
	}
	if err != nil {
		t.Fatal(err)
	}
	program = filepath.Join(dir, "dht")
	build := needs.InstalledGo(t, "build", "-overlay", filepath.Join(dir, "overlay.json"), "-o", program, ".")
	build.Dir = "../../.."
	if out, err := build.CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	return program
}

// setClock sets the offset of all wall clocks that use file.
func setClock(t *testing.T, file string, ahead time.Duration) {
	t.Helper()
	f, err := os.OpenFile(file, os.O_CREATE|os.O_WRONLY, 0o600)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	if _, err := f.WriteAt(binary.NativeEndian.AppendUint64(nil, uint64(ahead/time.Second)), 0); err != nil {
		t.Fatal(err)
	}
}
