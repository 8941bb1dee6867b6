package needs

import (
	"os"
	"testing"
)

func TestIsolate(t *testing.T) {
	// An empty value means that the variable is unset.
	after := map[string]string{
		"NATS_URL":          "",
		"NATS_CREDS":        "",
		"DHT_DNS":           "",
		"DHT_INSECURE":      "",
		"DHT_LOG":           "",
		"DHT_LOG_FILE":      "",
		"DHT_CONFIG":        "example",
		"DHT_LONG":          "mine",
		"DHT_NEED_PROGRAMS": "mine",
	}
	for name := range after {
		t.Setenv(name, "mine")
	}

	program := os.Args[0]
	os.Args[0] = "/bin/dht"
	Isolate()
	os.Args[0] = program
	for name := range after {
		if got := os.Getenv(name); got != "mine" {
			t.Errorf("as dht, %s = %q; want it unchanged", name, got)
		}
	}

	Isolate()
	for name, want := range after {
		if got, isSet := os.LookupEnv(name); got != want || isSet != (want != "") {
			t.Errorf("%s = %q, set: %v; want %q", name, got, isSet, want)
		}
	}
}
