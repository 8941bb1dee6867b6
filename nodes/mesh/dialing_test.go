package mesh

import (
	"errors"
	"log/slog"
	"strings"
	"testing"
)

// A leaf warns once for each period in which it cannot dial its hubs.
func TestHubSupervisor_WarnsIfItCannotDial(t *testing.T) {
	var log strings.Builder
	b := &recordingBroker{}
	s := &hubSupervisor{broker: b, log: slog.New(slog.NewTextHandler(&log, nil))}
	refusal := errors.New("refused")

	for _, step := range []struct {
		name  string
		on    bool
		err   error
		warns bool
	}{
		{"it dials", true, nil, false},
		{"it cannot pause", false, refusal, false},
		{"it cannot dial", true, refusal, true},
		{"it pauses", false, nil, false},
		{"it still cannot dial", true, refusal, false},
		{"it dials again", true, nil, false},
		{"it fails again", true, refusal, true},
	} {
		log.Reset()
		b.dialErr = step.err
		s.setDialing(step.on)
		if got := strings.Contains(log.String(), "level=WARN"); got != step.warns {
			t.Errorf("%s: the log is %q; want a warning: %v", step.name, &log, step.warns)
		}
	}
}
