//go:build unix

package access_test

import (
	"errors"
	"syscall"
	"testing"
	"time"

	"golang.org/x/crypto/bcrypt"

	"dht/events"
	"dht/nodes/access"
)

// TestUsers_SaysNotWhoThereIs: a wrong password takes as long for a user whose hash is a quick one as for nobody.
func TestUsers_SaysNotWhoThereIs(t *testing.T) {
	slow, err := bcrypt.GenerateFromPassword([]byte("made up"), 8)
	_, quick, errQuick := access.NewPassword()
	if err := errors.Join(err, errQuick); err != nil {
		t.Fatal(err)
	}
	users := access.NewUsers([]access.Account{
		{User: access.User{Name: "alice", Role: access.Reader}, Hash: string(slow)},
		{User: access.User{Name: "bob", Role: access.Reader}, Hash: quick}})
	least := func(name string) time.Duration {
		least := time.Hour
		for range 3 {
			began := cpuTime(t)
			if _, err := users.Authenticate(t.Context(), "10.0.0.5:1", name, "wrong"); !errors.Is(err, events.ErrPermission) {
				t.Fatalf("%s: %v", name, err)
			}
			least = min(least, cpuTime(t)-began)
		}
		return least
	}
	if bob, nobody := least("bob"), least("nobody"); bob < nobody/3 {
		t.Errorf("bob is refused after %v, nobody after %v", bob, nobody)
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
