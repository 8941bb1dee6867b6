package runcmd

import (
	"strings"
	"testing"
	"time"
)

// Each story is a list of events. A letter is the value that the next start must get, and =X a change of the keys.
// fail and end are failures after which the program is started again, or not. +59s is how long it has run.
// extend and keep are outages after which the new value gets another trial, or not.
func TestFallback(t *testing.T) {
	for name, story := range map[string]string{
		"the first start is no trial":     "a end",
		"a wrong value and a correction":  "a =b b fail b fail a =c c",
		"the failure had another cause":   "a =b b fail b +60s end",
		"the old value fails too":         "a =b b fail b fail a end",
		"a value works after a minute":    "a =b b +60s =c c fail c fail b",
		"but not earlier":                 "a =b b +59s =c c fail c fail a",
		"a late failure is final":         "a =b b +60s end",
		"each change gets two trials":     "a =b b fail =c c fail c fail a",
		"the same value is no change":     "a =b b fail b fail =b a",
		"a return to the old value fails": "a =b b =a a fail a end",
		"an outage earns one more trial":  "a =b b fail b fail a extend b fail a keep",
		"and does so for each change":     "a =b b fail b fail a extend b =c c fail c fail a extend c",
		"but not after an undo":           "a =b b fail b fail a =a keep",
	} {
		f := newFallback([]string{"A=a"})
		for i, event := range strings.Fields(story) {
			ok := true
			switch {
			case event[0] == '=':
				f.want([]string{"A" + event})
			case event[0] == '+':
				d, _ := time.ParseDuration(event)
				f.ran(d)
			case event == "fail", event == "end":
				ok = f.fail() == (event == "fail")
			case event == "extend", event == "keep":
				ok = f.extend() == (event == "extend")
			default:
				ok = f.start()[0] == "A="+event
			}
			if !ok {
				t.Errorf("%s: event %d of %q does not happen", name, i+1, story)
				break
			}
		}
	}
}

func TestIsFailure(t *testing.T) {
	for status, want := range map[int]bool{0: false, 129: false, 130: false, 131: false, 143: false,
		1: true, 127: true, 134: true, 137: true, 139: true, 255: true} {
		if got := isFailure(status); got != want {
			t.Errorf("isFailure(%d) = %t, want %t", status, got, want)
		}
	}
}
