package monitor_test

import (
	"errors"
	"slices"
	"strings"
	"testing"

	"dht/client/monitor"
	"dht/events"
)

func TestNewFilter(t *testing.T) {
	for pattern, want := range map[string]string{ // the expected subscriptions, or the expected error
		"":                      "dht.put dht.event.*.answer",
		">":                     "dht.put dht.event.*.answer",
		"dht.put":               "dht.put dht.event.*.answer",
		"dht.node.*.get":        "dht.put dht.event.*.answer",
		"*.node.linux.*":        "dht.put dht.event.*.answer",
		"dht.event.linux.>":     "dht.event.*.answer",
		"dht.event.*.merge":     "dht.event.*.merge",
		"*.event.>":             "dht.event.*.answer",
		"dht.event.mac.put":     "dht.event.mac.put",
		"*":                     "matches no request",
		"dht.beat.*":            "matches no request",
		"other.>":               "matches no request",
		"dht":                   "matches no request",
		"dht.put.more":          "matches no request",
		"dht.":                  "is empty",
		".dht":                  "is empty",
		"dht.>.put":             "must come last",
		"dht.p*":                "not part",
		"dht.event.lin ux.put":  "cannot contain spaces",
		"dht.event.linux.put>":  "not part",
		"dht.event.linux.put\n": "cannot contain spaces",
	} {
		f, err := monitor.NewFilter(events.NewSubjects(""), pattern)
		switch {
		case err == nil && !contains(f.Subjects(), strings.Fields(want)):
			t.Errorf("%q subscribes to %s, want %s", pattern, f.Subjects(), want)
		case err == nil && len(f.Subjects()) > 1 && contains(f.Subjects(), []string{"dht.event.*.put"}):
			t.Errorf("%q subscribes to %s, but the answers already report puts", pattern, f.Subjects())
		case err == nil && slices.ContainsFunc(f.Subjects(), includesHeartbeats):
			t.Errorf("%q subscribes to %s, which includes heartbeats", pattern, f.Subjects())
		case err != nil && (!errors.Is(err, events.ErrBadRequest) || !strings.Contains(err.Error(), want)):
			t.Errorf("%q: %v, want %q", pattern, err, want)
		}
	}
}

func TestFilter_NodeAndNeverMatches(t *testing.T) {
	for pattern, want := range map[string]struct {
		node  string
		never bool
	}{
		"":                       {},
		"dht.any.put":            {},
		"dht.event.>":            {},
		"dht.event.*.merge":      {},
		"dht.node.pi.get":        {node: "pi"},
		"dht.event.pi.>":         {node: "pi"},
		"dht.event.pi.get":       {node: "pi", never: true},
		"dht.event.put":          {never: true},
		"dht.event.*":            {never: true},
		"dht.event.pi.put.color": {never: true},
	} {
		f, err := monitor.NewFilter(events.NewSubjects(""), pattern)
		if err != nil {
			t.Fatal(err)
		}
		if advice := f.NeverMatches(); f.Node() != want.node || (advice != "") != want.never {
			t.Errorf("%q: got node %q and advice %q, want %+v", pattern, f.Node(), advice, want)
		}
	}
}

func includesHeartbeats(subject string) bool {
	return strings.Contains(subject, "beat") || subject == "dht.>"
}

func contains(list, wanted []string) bool {
	return !slices.ContainsFunc(wanted, func(s string) bool { return !slices.Contains(list, s) })
}
