package runcmd

import (
	"slices"
	"time"
)

const (
	// trialPeriod is how long a program must run with new variables before they count as working.
	trialPeriod = time.Minute
	// shortTrialPeriod is enough to prefer them to older ones, if an edit ends their trial.
	shortTrialPeriod = 10 * time.Second
	// maxTrials is how often the program is started with the same new variables in a row. The first failure may have
	// had another cause, such as a port that was still in use.
	maxTrials = 2

	// The first retry waits for firstPause. Each waits at least pauseFactor times as long as a failed trial has taken,
	// so that a program that fails slowly still serves most of the time.
	firstPause  = 30 * time.Second
	pauseFactor = 10
)

// fallback decides with which variables a program starts. Without it, a wrong value would stop the program on every
// machine, and nothing would be left to apply the correction.
//
// A start with new variables is a trial. After maxTrials failed trials, the program gets each set of old variables in
// turn, and a failure of the last one is final. While it runs with old ones, the new ones get a retry after growing
// pauses, because their failure may have had a passing cause. From then on no failure is final until they have worked:
// the retry has stopped a program that was serving.
type fallback struct {
	wanted []string // what the keys say
	// old has the variables to go back to, the newest first. The program has first started with the last ones, or has
	// run with them for trialPeriod.
	old [][]string

	failures int           // of the starts since the keys have changed; it selects the variables of the next start
	pause    time.Duration // before the next retry
	retried  bool

	running []string // of the latest start; nil before the first
	onTrial bool     // a failure of the latest start may be due to its variables
}

func newFallback(variables []string) *fallback {
	return &fallback{wanted: variables, old: [][]string{variables}}
}

// want records the latest variables of the keys. It reports whether they have changed.
func (f *fallback) want(variables []string) bool {
	if isEqual(f.wanted, variables) {
		return false
	}
	f.wanted = variables
	f.failures = 0
	f.pause = firstPause
	f.retried = false
	return true
}

// isActive reports whether old variables are in use.
func (f *fallback) isActive() bool { return f.failures >= maxTrials }

// alternatives returns the old variables that differ from the wanted ones.
func (f *fallback) alternatives() [][]string {
	return slices.DeleteFunc(slices.Clone(f.old), func(old []string) bool { return isEqual(old, f.wanted) })
}

// start returns the variables for the next start.
func (f *fallback) start() []string {
	f.onTrial = f.running != nil
	f.running = f.wanted
	if f.isActive() {
		f.running = f.alternatives()[f.failures-maxTrials]
	}
	return f.running
}

// ran records for how long the program has run since its latest start. isRestarted is set if it was still running.
func (f *fallback) ran(d time.Duration, isRestarted bool) {
	switch worked := f.old[len(f.old)-1]; {
	case d >= trialPeriod:
		f.old = [][]string{f.running}
		f.onTrial = f.isActive()
	case isRestarted && d >= shortTrialPeriod:
		f.old = slices.CompactFunc([][]string{f.running, worked}, isEqual)
	}

	if !isRestarted && !f.isActive() {
		f.pause = max(f.pause, pauseFactor*d)
	}
}

// fail records that the program has failed. It reports whether another start may help.
func (f *fallback) fail() bool {
	if !f.onTrial {
		return false
	}

	f.failures++
	if f.failures < maxTrials+len(f.alternatives()) {
		return true
	}
	f.failures = maxTrials - 1
	return f.retried
}

// retry gives the wanted variables one more trial, and doubles the pause before the next.
func (f *fallback) retry() {
	f.failures = maxTrials - 1
	f.pause *= 2
	f.retried = true
}

// withheld returns the names of the variables in which the keys differ from the latest start.
func (f *fallback) withheld() []string { return changedNames(f.running, f.wanted) }

func isEqual(a, b []string) bool { return len(changedNames(a, b)) == 0 }

// isFailure reports whether a wrong variable may explain an exit status. It does not explain a death by SIGHUP, SIGINT,
// SIGQUIT or SIGTERM, by which somebody has stopped the program on purpose.
func isFailure(status int) bool { return !slices.Contains([]int{0, 129, 130, 131, 143}, status) }
