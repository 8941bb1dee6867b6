package cli_test

import (
	"regexp"
	"strings"
	"testing"
)

// A large undo needs a temporary file, and a proxy cannot reach a container's loopback address.
func TestDeploy_ContainersHaveTmpAndBypassProxies(t *testing.T) {
	for _, file := range []string{"Dockerfile", "compose.yaml", "kubernetes.yaml", "application/compose.yaml",
		"jetstream/compose.yaml", "jetstream/kubernetes.yaml"} {
		text := contents(t, repository(t, "configs/deploy/"+file))
		count := func(pattern string) int { return len(regexp.MustCompile(pattern).FindAllString(text, -1)) }

		if count(`read_only: true`) != count(`tmpfs: \["/tmp`) ||
			count(`readOnlyRootFilesystem: true`) != count(`mountPath: /tmp`) {
			t.Errorf("%s has a read-only container without a writable /tmp", file)
		}
		if count(`curl,? -`) != strings.Count(text, "--noproxy") {
			t.Errorf("%s has a health check without --noproxy", file)
		}
	}
}
