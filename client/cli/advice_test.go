package cli_test

import (
	"context"
	"strings"
	"testing"

	"dht/broker"
	"dht/client/cli"
)

// TestAdvice_NoNodeAnswers runs commands against a NATS server without nodes.
func TestAdvice_NoNodeAnswers(t *testing.T) {
	b, err := broker.Open(t.Context(), broker.Options{Name: "empty", Listen: "127.0.0.1:0"})
	if err != nil {
		t.Fatal(err)
	}
	defer b.Close()
	for _, line := range []string{"get a", "put a b", "delete a b", "keys", "dump", "status", "scatter --count 2", "bench"} {
		var stdout, stderr strings.Builder
		args := append([]string{"-c", "example", "-s", b.URL(), "--timeout", "100ms"}, strings.Fields(line)...)
		status := cli.Run(t.Context(), args, nil, &stdout, &stderr)
		if status != 5 || !strings.Contains(stderr.String(), ": is the cluster up? run dht doctor to diagnose") {
			t.Errorf("dht %s: status %d, stderr %q; want status 5 and advice to run dht doctor", line, status, &stderr)
		}
	}
}

// Checks that were canceled say nothing about the cluster.
func TestDoctor_Interrupted(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	cancel()

	var stdout strings.Builder
	status := cli.Run(ctx, []string{"-c", "example", "doctor"}, nil, &stdout, t.Output())
	if status != 130 || stdout.Len() > 0 {
		t.Errorf("exit status %d, want 130 and no findings:\n%s", status, &stdout)
	}
}
