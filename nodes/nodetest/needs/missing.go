package needs

import "os"

// Missing skips the test because the machine lacks something, which reason describes. If DHT_NEED_PROGRAMS is set, as
// in .ci/run, the test fails instead.
func Missing(t T, reason ...any) {
	if os.Getenv("DHT_NEED_PROGRAMS") != "" {
		t.Fatal(reason...)
	}
	t.Skip(reason...)
}
