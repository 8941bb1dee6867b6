package host

import (
	"context"
	"log/slog"
	"strings"
	"testing"
	"time"

	"dht/configs/certs"
)

// TestNode_CertificateEnds: a node whose certificate ends soon is ready, and its log says so; then it is not.
func TestNode_CertificateEnds(t *testing.T) {
	folder := t.TempDir()
	authority, err := certs.OpenAuthority(folder, "test")
	if err == nil {
		_, err = authority.Issue("linux", nil)
	}
	if err != nil {
		t.Fatal(err)
	}
	files, err := certs.Open(folder, "linux")
	if err != nil {
		t.Fatal(err)
	}
	for left, want := range map[time.Duration]struct{ says, ended bool }{
		40 * 24 * time.Hour: {false, false}, 10 * 24 * time.Hour: {true, false}, -time.Hour: {true, true}} {
		var log strings.Builder
		c := &ownCertificate{node: "linux", files: files,
			log: slog.New(slog.NewTextHandler(&log, nil)),
			now: func() time.Time { return files.Ends().Add(-left) }}
		if err := c.check(); (err != nil) != want.ended {
			t.Errorf("%v before its end it is not ready for: %v", left, err)
		}
		ctx, cancel := context.WithCancel(t.Context())
		cancel()
		c.watch(ctx)
		if strings.Contains(log.String(), "dht certs") != want.says {
			t.Errorf("%v before its end the log says %q", left, &log)
		}
	}
}
