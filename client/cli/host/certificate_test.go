package host

import (
	"context"
	"log/slog"
	"strings"
	"testing"
	"time"

	"dht/configs/certs"
)

// TestNode_CertificateExpires checks that a node logs a warning when its certificate is about to expire, and is no
// longer ready once it has.
func TestNode_CertificateExpires(t *testing.T) {
	dir := t.TempDir()
	authority, err := certs.OpenAuthority(dir, "test")
	if err == nil {
		_, err = authority.Issue("linux", nil)
	}
	if err != nil {
		t.Fatal(err)
	}
	files, err := certs.Open(dir, "linux")
	if err != nil {
		t.Fatal(err)
	}
	for left, want := range map[time.Duration]struct{ warns, expired bool }{
		40 * 24 * time.Hour: {false, false}, 10 * 24 * time.Hour: {true, false}, -time.Hour: {true, true}} {
		var log strings.Builder
		c := &ownCertificate{node: "linux", files: files,
			log: slog.New(slog.NewTextHandler(&log, nil)),
			now: func() time.Time { return files.Ends().Add(-left) }}
		if err := c.check(); (err != nil) != want.expired {
			t.Errorf("%v before expiry, the readiness error is %v", left, err)
		}
		ctx, cancel := context.WithCancel(t.Context())
		cancel()
		c.watch(ctx)
		if strings.Contains(log.String(), "dht certs") != want.warns {
			t.Errorf("%v before expiry, the log is %q", left, &log)
		}
	}
}
