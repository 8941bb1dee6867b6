package host

import (
	"log/slog"
	"path/filepath"
	"strings"
	"testing"

	"dht/configs"
)

func TestChooseDataDir_NamesEachPathOnce(t *testing.T) {
	dir := t.TempDir()
	c := &configs.Config{File: filepath.Join(dir, "cluster.toml"), TLS: "tls"}
	first, second := filepath.Join(dir, "first"), filepath.Join(dir, "second")
	if err := c.SaveMachine("pi", configs.Machine{Data: first}); err != nil {
		t.Fatal(err)
	}
	for _, now := range []string{first, second} {
		var log strings.Builder
		_, err := chooseDataDir(c, configs.Node{Name: "pi", Data: now}, slog.New(slog.NewTextHandler(&log, nil)))
		if err != nil || strings.Count(log.String(), "first") != 1 || !strings.Contains(log.String(), filepath.Base(now)) {
			t.Errorf("%s: error %v, log %q", now, err, log.String())
		}
	}
}
