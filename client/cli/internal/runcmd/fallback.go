package runcmd

import (
	"slices"
	"time"
)

const (
	// trialPeriod is how long a program must run with new variables before they count as working.
	trialPeriod = time.Minute
	// maxTrials is how often the program is started with the same new variables. The first failure may have had another
	// cause, such as a port that was still in use.
	maxTrials = 2
)

// fallback decides with which variables a program starts. Without it, a wrong value would stop the program on every
// machine, and nothing would be left to apply the correction.
//
// A start with new variables is a trial. After maxTrials failed trials, the program gets the variables that last
// worked, until the keys change again or an outage earns them one more trial. Any other failure is final.
type fallback struct {
	worked   []string // the program has first started with these, or has run with them for trialPeriod
	wanted   []string // what the keys say
	failures int      // of the trials of wanted
	extended bool     // wanted has had its extra trial

	running []string // of the latest start; nil before the first
	onTrial bool     // the latest start was a trial, which is not over
}

func newFallback(variables []string) *fallback {
	return &fallback{worked: variables, wanted: variables}
}

// want records the latest variables of the keys. It reports whether they have changed.
func (f *fallback) want(variables []string) bool {
	if len(changedNames(f.wanted, variables)) == 0 {
		return false
	}
	f.wanted = variables
	f.failures = 0
	f.extended = false
	return true
}

// isActive reports whether the variables of the keys have been given up.
func (f *fallback) isActive() bool { return f.failures >= maxTrials }

// start returns the variables for the next start.
func (f *fallback) start() []string {
	f.onTrial = f.running != nil && !f.isActive()
	f.running = f.wanted
	if f.isActive() {
		f.running = f.worked
	}
	return f.running
}

// ran records for how long the program has run since its latest start.
func (f *fallback) ran(d time.Duration) {
	if d >= trialPeriod {
		f.worked = f.running
		f.onTrial = false
	}
}

// fail records that the program has failed. It reports whether another start may help.
func (f *fallback) fail() bool {
	if !f.onTrial {
		return false
	}
	f.failures++
	return !f.isActive() || len(f.withheld()) > 0
}

// extend allows one more trial of the variables that were given up, and reports whether it did. It does so only once
// for each change, so that a node that keeps restarting does not keep interrupting the program.
func (f *fallback) extend() bool {
	if !f.isActive() || f.extended {
		return false
	}
	f.extended = true
	f.failures--
	return true
}

// withheld returns the names of the variables in which the keys differ from what last worked.
func (f *fallback) withheld() []string { return changedNames(f.worked, f.wanted) }

// isFailure reports whether a wrong variable may explain an exit status. It does not explain a death by SIGHUP, SIGINT,
// SIGQUIT or SIGTERM, by which somebody has stopped the program on purpose.
func isFailure(status int) bool { return !slices.Contains([]int{0, 129, 130, 131, 143}, status) }
