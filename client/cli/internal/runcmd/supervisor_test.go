package runcmd

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"dht/client/cli/internal/app"
	"dht/client/cli/internal/guard"
	"dht/client/cli/internal/proc"
	"dht/client/cli/internal/term"
)

// fallenBack returns the state of a program that runs with old, because it has failed with wanted.
func fallenBack(old, wanted []string) *fallback {
	f := newFallback(old)
	f.start()
	f.want(wanted)
	for range maxTrials {
		f.start()
		f.fail()
	}
	f.start()
	return f
}

// The warning is repeated every hour, until the keys have the old values again. That needs no restart.
func TestSupervisor_RemindsOfOldVariables(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		old := []string{"PASSWORD=old", "PORT=1"}
		f := fallenBack(old, []string{"PASSWORD=new", "PORT=1"})
		f.pause = 3 * time.Hour

		var stderr strings.Builder
		exit := make(chan int)
		updates := make(chan environment)
		s := &supervisor{
			app:      &app.App{Err: term.New(&stderr)},
			argv:     []string{"blog"},
			signals:  &signals{},
			updates:  updates,
			fallback: f,
			job:      &proc.Job{Exited: exit},
		}
		go func() {
			time.Sleep(150 * time.Minute) // virtual time
			updates <- environment{variables: old}
			time.Sleep(2 * time.Hour)
			exit <- 0
		}()

		why, _ := s.wait()
		reminders := strings.Count(stderr.String(), "blog runs with the old values of PASSWORD, secrets included")
		if why != exited || reminders != 3 || !strings.HasSuffix(stderr.String(), "has the values of its keys again\n") {
			t.Errorf("got outcome %d and %d reminders, want an exit and 3:\n%s", why, reminders, &stderr)
		}
	})
}

// The new variables are tried again after the pause and its jitter, when the warning has said so.
func TestSupervisor_Retries(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var stderr strings.Builder
		s := &supervisor{
			app:      &app.App{Err: term.New(&stderr)},
			argv:     []string{"blog"},
			signals:  &signals{},
			fallback: fallenBack([]string{"PASSWORD=old"}, []string{"PASSWORD=new"}),
			job:      &proc.Job{},
		}

		began := time.Now()
		why, _ := s.wait()
		pause := time.Since(began)
		if why != changed || pause < 30*time.Second || pause > 36*time.Second {
			t.Errorf("got outcome %d after %v, want a restart after 30s to 36s", why, pause)
		}
		if want := "the next try is in " + pause.Round(time.Second).String(); !strings.Contains(stderr.String(), want) {
			t.Errorf("the messages lack %q:\n%s", want, &stderr)
		}
		if got := s.fallback.start()[0]; got != "PASSWORD=new" {
			t.Errorf("the next start gets %s", got)
		}
	})
}

// A server whose script passes SIGTERM on must not get a second one within the time that a restart allows it, nor ever
// during a stop.
func TestSupervisor_StopPolicy(t *testing.T) {
	var s supervisor
	if p := s.stopPolicy(changed); p.TerminateAllAfter < guard.KillAfter || p.PostponeKill != nil {
		t.Errorf("a restart has %+v, want no SIGTERM before %v, and a limit", p, guard.KillAfter)
	}
	if p := s.stopPolicy(terminated); p.TerminateAllAfter != guard.Never {
		t.Errorf("after SIGTERM, descendants wait %v for their parents, want no limit", p.TerminateAllAfter)
	}
}
