package keycmd

import (
	"errors"
	"slices"
	"testing"
	"time"

	"dht/client"
	"dht/client/cli/internal/app"
	"dht/client/dhttest"
	"dht/configs"
	"dht/events"
)

func TestPrune_RefusesWhatCouldDeleteTooMuch(t *testing.T) {
	for name, l := range map[string]loader{
		"the whole cluster":        {},
		"prod and production":      {into: "prod"},
		"v1 and v10":               {into: "v1"},
		"an application's keys":    {into: "redis-app-shop/"},
		"all but one key":          {into: "shop/", keys: []string{"A"}},
		"all but one prefix":       {into: "shop/", prefix: "DB_"},
		"all but the missing keys": {into: "shop/", missing: true},
	} {
		if l.whyNoPrune() == "" {
			t.Errorf("--prune may delete %s", name)
		}
	}

	for name, l := range map[string]loader{"has gaps": {items: 1, hasGaps: true}, "is empty": {}} {
		l.prune = true
		err := l.deleteDoomed(t.Context(), nil, nil, l.selectPrunable([]events.KeyInfo{{Key: []byte("A")}}), false)
		if !errors.Is(err, events.ErrRefused) {
			t.Errorf("an input that %s: got %v, want ErrRefused", name, err)
		}
	}
}

func TestPrune_SelectsOnlyWhatTheInputDescribes(t *testing.T) {
	others := []events.KeyInfo{
		{Key: []byte("shop/A")},
		{Key: []byte("shop/lock"), Expires: 1},
		{Key: []byte("shop/prod/A")},
	}
	for name, tt := range map[string]struct {
		loader
		want []string
	}{
		"without --prune": {loader{kind: "file"}, nil},
		"a flat file":     {loader{prune: true, kind: "file"}, []string{"shop/A"}},
		"a tree":          {loader{prune: true, kind: "file", isTree: true}, []string{"shop/A", "shop/prod/A"}},
		"a directory":     {loader{prune: true, kind: "directory"}, []string{"shop/A", "shop/prod/A"}},
	} {
		tt.into = "shop/"
		tt.items = 1
		var got []string
		for _, k := range tt.selectPrunable(others) {
			got = append(got, string(k.Key))
		}
		if !slices.Equal(got, tt.want) {
			t.Errorf("%s: deletes %q, want %q", name, got, tt.want)
		}
	}
}

func TestPrune_SparesAKeyThatWasWrittenSinceTheListing(t *testing.T) {
	c := dhttest.NewCluster(t, 1).Client()
	put := func(key string) client.Result {
		r, err := c.Put(t.Context(), []byte(key), []byte("v"))
		if err != nil {
			t.Fatal(err)
		}
		return r
	}
	listed := []events.KeyInfo{
		{Key: []byte("idle"), Version: put("idle").Version},
		{Key: []byte("busy"), Version: put("busy").Version},
	}
	put("busy")

	if err := new(loader).deleteUnchanged(t.Context(), c, listed); err != nil {
		t.Fatal(err)
	}
	for key, want := range map[string]error{"idle": events.ErrNotFound, "busy": nil} {
		if _, err := c.Get(t.Context(), []byte(key)); !errors.Is(err, want) {
			t.Errorf("%s: got %v, want %v", key, err, want)
		}
	}
}

// Without history nothing brings a pruned key back, so the user must agree.
func TestPrune_AsksWithoutHistory(t *testing.T) {
	for history, want := range map[time.Duration]bool{0: false, time.Hour: true} {
		c := dhttest.NewCluster(t, 1, func(c *configs.Config) { c.History = history }).Client()
		if got, err := keepsHistory(t.Context(), c); got != want || err != nil {
			t.Errorf("with a history of %v, a prune can be undone: %t, %v", history, got, err)
		}
	}

	l := loader{prune: true, items: 1}
	declines := &app.App{Prompter: func(string, bool) (string, error) { return "n", nil }}
	err := l.deleteDoomed(t.Context(), declines, nil, l.selectPrunable([]events.KeyInfo{{Key: []byte("A")}}), true)
	if !errors.Is(err, events.ErrRefused) {
		t.Errorf("after the user has declined: got %v, want ErrRefused", err)
	}
}
