package runcmd

import (
	"os"
	"os/signal"
	"slices"
	"syscall"

	"dht/client/cli/internal/proc"
)

// exitSignals always ask a program to exit. SIGHUP also asks a daemon to reload.
var exitSignals = []os.Signal{os.Interrupt, syscall.SIGTERM, syscall.SIGQUIT}

// signals receives the signals that are meant for the program.
type signals struct {
	all         chan os.Signal
	exits       chan os.Signal // keeps a signal to exit, even if others fill all during a stop
	interrupted bool           // a signal has asked the program to exit
}

// catchSignals starts receiving. The caller must close the result.
func catchSignals() *signals {
	s := &signals{all: make(chan os.Signal, 8), exits: make(chan os.Signal, 1)}
	proc.NotifyForwarded(s.all)
	for _, sig := range exitSignals {
		if !signal.Ignored(sig) { // the program must inherit that
			signal.Notify(s.exits, sig)
		}
	}
	return s
}

func (s *signals) close() {
	signal.Stop(s.all)
	signal.Stop(s.exits)
}

// noteForwarded records a signal that the program gets.
func (s *signals) noteForwarded(sig os.Signal) {
	s.interrupted = s.interrupted || slices.Contains(exitSignals, sig)
}

// noteMissed records a signal that has arrived while no program could get it. SIGHUP then asks to exit too, because the
// terminal may be gone.
func (s *signals) noteMissed(sig os.Signal) {
	s.noteForwarded(sig)
	s.interrupted = s.interrupted || sig == syscall.SIGHUP
}

// isInterrupted reports whether a signal has asked to exit. It is for the times at which no program can get one.
func (s *signals) isInterrupted() bool {
	for len(s.all) > 0 {
		s.noteMissed(<-s.all)
	}
	return s.interrupted || len(s.exits) > 0
}
