//go:build unix

package lua

import (
	"errors"
	"syscall"
	"testing"
	"time"
)

// The time limit holds for scripts whose single steps are slow. Without it, each would run for minutes.
func TestDo_TimeLimit(t *testing.T) {
	if testing.Short() {
		t.Skip("takes a second")
	}
	all := NewMachines(100 * time.Millisecond)
	for _, text := range []string{
		"local a,b=string.rep('x',3e7),string.rep('x',3e7) for i=1,1e6 do local less=a<b end",
		"local s=string.rep('1',3e7) while true do tonumber(s) end",
		"local t={} local s=string.rep('x',3e7) for i=1,1e4 do t[i]=s end table.sort(t)",
		"return string.rep('a',1e6):find('['..string.rep('b',2e7)..']')",
		"return cjson.decode('1'..string.rep('e',1e7))",
		"local s=string.rep('x',3e7) coroutine.wrap(function() while true do pcall(function() return s<s end) end end)()",
	} {
		begun := cpuTime(t)
		_, err := run(t, all, text)
		if took := cpuTime(t) - begun; !errors.Is(err, ErrStopped) || took > 15*time.Second {
			t.Errorf("%s ends after %v with %v", text, took, err)
		}
	}
}

// cpuTime returns the processor time that this process has used. Unlike real time, it does not depend on the load of
// the machine. The test must not be parallel.
func cpuTime(t *testing.T) time.Duration {
	var usage syscall.Rusage
	if err := syscall.Getrusage(syscall.RUSAGE_SELF, &usage); err != nil {
		t.Fatal(err)
	}
	return time.Duration(usage.Utime.Nano() + usage.Stime.Nano())
}
