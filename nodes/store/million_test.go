package store_test

import (
	"bytes"
	"fmt"
	"os"
	"os/exec"
	"strconv"
	"testing"
	"time"

	"dht/events"
	"dht/nodes/store"
	"dht/nodes/store/storetest"
)

const million = 1_000_000

// millionKey returns a key of 16 bytes. Successive keys are not in order.
func millionKey(i int) []byte { return fmt.Appendf(nil, "%016x", uint64(i)*0x9e3779b97f4a7c15) }

// BenchmarkMillion opens a million keys of 16 bytes with values of 100 in a child process. It reports the start time,
// the resident memory, and the time to list one page.
func BenchmarkMillion(b *testing.B) {
	dir := b.TempDir()
	fillMillion(b, dir)
	b.ResetTimer()
	for b.Loop() {
		child := exec.Command(os.Args[0], "-test.run=^$", "-test.bench=^BenchmarkMillionChild$", "-test.benchtime=1x")
		child.Env = append(os.Environ(), millionDir+"="+dir)
		out, err := child.Output()
		if err != nil {
			b.Fatalf("%v\n%s", err, out)
		}
		fields := bytes.Fields(out[bytes.Index(out, []byte("\nBenchmarkMillionChild")):])
		for i := 4; i+1 < len(fields) && string(fields[i]) != "PASS"; i += 2 {
			n, err := strconv.ParseFloat(string(fields[i]), 64)
			if err != nil {
				b.Fatalf("%v\n%s", err, out)
			}
			b.ReportMetric(n, string(fields[i+1]))
		}
	}
}

// millionDir is the environment variable that passes the data directory to the child process.
const millionDir = "DHT_TEST_MILLION"

func BenchmarkMillionChild(b *testing.B) {
	dir := os.Getenv(millionDir)
	if dir == "" {
		return // runs only as the child of BenchmarkMillion
	}
	start := time.Now()
	j := open(b, dir, store.Options{})
	b.ReportMetric(time.Since(start).Seconds(), "start-s")
	b.ReportMetric(float64(resident(b))/million, "resident-B/key")
	start = time.Now()
	if keys, _, err := j.List([]byte("abc"), nil, 100); err != nil || len(keys) != 100 {
		b.Fatalf("listed %d keys, %v", len(keys), err)
	}
	b.ReportMetric(float64(time.Since(start).Microseconds()), "list100-µs")
}

func fillMillion(b *testing.B, dir string) {
	j := open(b, dir, store.Options{})
	fillKeys(b, j, million)
	if err := j.Close(); err != nil {
		b.Fatal(err)
	}
}

// fillKeys writes values of 100 bytes, 1000 at a time.
func fillKeys(b *testing.B, j *store.Journal, keys int) {
	h := storetest.NewHarness(b, j)
	value := bytes.Repeat([]byte("v"), 100)
	for i := 0; i < keys; i += 1000 {
		var changes []events.Change
		for n := range 1000 {
			r := events.Record{Key: millionKey(i + n), Value: value, Version: h.Clock.Next()}
			changes = append(changes, storetest.Write(r))
		}
		if err := h.Apply(changes...); err != nil {
			b.Fatal(err)
		}
	}
}

// resident returns the resident size of this process, or 0 without /proc.
func resident(b *testing.B) int {
	status, err := os.ReadFile("/proc/self/status")
	if err != nil {
		return 0
	}
	_, rest, _ := bytes.Cut(status, []byte("VmRSS:"))
	n, err := strconv.Atoi(string(bytes.Fields(rest)[0]))
	if err != nil {
		b.Fatal(err)
	}
	return n << 10
}

// BenchmarkListByHash is the store's part of one call of SCAN with the default count.
func BenchmarkListByHash(b *testing.B) {
	for _, keys := range []int{50_000, million} {
		b.Run(strconv.Itoa(keys), func(b *testing.B) {
			j := open(b, b.TempDir(), store.Options{})
			fillKeys(b, j, keys)
			for from := uint32(1); b.Loop(); {
				page, more, err := j.ListByHash(nil, from, 10, events.Filter{})
				if from = 1; err != nil {
					b.Fatal(err)
				} else if more {
					from = events.ScanPlace(page[len(page)-1].Key) + 1
				}
			}
		})
	}
}
