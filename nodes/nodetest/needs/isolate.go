package needs

import (
	"os"
	"path/filepath"
	"strings"
)

// Isolate removes from the environment what tells dht of the user's own cluster, which tests would otherwise change.
// A package whose tests run commands or nodes calls it first in TestMain.
//
// It does nothing if the test binary acts as dht, because its environment then comes from a test.
func Isolate() {
	if strings.TrimSuffix(filepath.Base(os.Args[0]), ".exe") == "dht" {
		return
	}

	for _, entry := range os.Environ() {
		if name, _, _ := strings.Cut(entry, "="); isUserSetting(name) {
			if err := os.Unsetenv(name); err != nil {
				panic(err)
			}
		}
	}

	// Without this variable, commands would use the machine's default cluster file.
	if err := os.Setenv("DHT_CONFIG", "example"); err != nil {
		panic(err)
	}
}

// isUserSetting reports whether dht reads the variable. The switches of tests, such as DHT_LONG, share its prefix.
func isUserSetting(name string) bool {
	return strings.HasPrefix(name, "NATS_") || strings.HasPrefix(name, "DHT_LOG") ||
		name == "DHT_DNS" || name == "DHT_INSECURE"
}

// MutantVariables returns the variables with which .ci/mutate selects and traces its mutants. A test that starts dht
// with an environment of its own adds them. Otherwise that process would run no mutant.
func MutantVariables() []string {
	return []string{"MUTANT=" + os.Getenv("MUTANT"), "MUTANT_TRACE=" + os.Getenv("MUTANT_TRACE")}
}
