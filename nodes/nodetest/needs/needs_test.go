package needs

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

func TestPoll(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		start := time.Now()
		ready := func() bool { return time.Since(start) > 3*time.Second }
		if Poll(time.Second, ready) {
			t.Error("Poll continued past its limit")
		}
		if !Poll(3*time.Second, ready) {
			t.Error("Poll gave up before its limit")
		}
	})
}

// recorder is a test with a given outcome that records its output.
type recorder struct {
	testing.TB
	failed bool
	output string
}

func (r *recorder) Failed() bool                    { return r.failed }
func (r *recorder) Logf(format string, args ...any) { r.output += fmt.Sprintf(format, args...) }

func TestLogger(t *testing.T) {
	for _, failed := range []bool{false, true} {
		r := &recorder{failed: failed}
		t.Run(fmt.Sprint("failed=", failed), func(t *testing.T) {
			r.TB = t
			log := Logger(r)
			log.Info("first" + strings.Repeat(".", maxLog))
			log.Info("last")
			PrintLogFiles(r)
			file := LogFile(r, "linux")
			defer file.Close()
			fmt.Fprint(file, "first", strings.Repeat(".", maxLog), "exited")
		})
		if strings.Contains(r.output, "last") != failed || strings.Contains(r.output, "exited") != failed ||
			strings.Contains(r.output, "first") {
			t.Errorf("failed=%v: printed %.100q", failed, r.output)
		}
	}
}
