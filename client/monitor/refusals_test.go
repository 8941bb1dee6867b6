package monitor_test

import (
	"fmt"
	"strings"
	"testing"

	"dht/client/monitor"
	"dht/events"
)

func TestFaults_ShowTheLargestRefusals(t *testing.T) {
	card := monitor.Card{Name: "linux", Up: true}
	for i := range int64(7) {
		card.Refusals = append(card.Refusals,
			events.RefusalCount{User: fmt.Sprint("app", i), Reason: "login", Count: i + 1, AgeMS: 200_000})
	}

	faults := monitor.Faults([]monitor.Card{card})
	const first = "app6: 7 requests refused, because the login was missing or wrong " +
		"(on linux, most recently 3 minutes ago)"
	if len(faults) != 6 || !strings.HasPrefix(faults[0], first) || !strings.Contains(faults[5], "refusals: 2.") {
		t.Errorf("got:\n%s", strings.Join(faults, "\n"))
	}
}
