package nodecmd

import (
	"errors"
	"runtime"
	"syscall"
	"testing"
	"time"
)

// The slack also reaches a thread that was running before, as those of the runtime are.
func TestRelaxTimers(t *testing.T) {
	locked, relaxed, slack := make(chan bool), make(chan bool), make(chan time.Duration)
	go func() {
		runtime.LockOSThread()
		close(locked)
		<-relaxed
		nanos, _, _ := syscall.RawSyscall(syscall.SYS_PRCTL, syscall.PR_GET_TIMERSLACK, 0, 0)
		slack <- time.Duration(nanos)
	}()

	<-locked
	err := relaxTimers()
	close(relaxed)
	got := <-slack
	if errors.Is(err, errors.ErrUnsupported) {
		t.Skip("the test was built with cgo, as the race detector requires")
	}
	if err != nil || got != time.Millisecond {
		t.Errorf("the slack is %v, and the error %v; want 1ms", got, err)
	}
}
