package replay

import (
	"testing"

	"dht/nodes/history"
)

func TestDescribeCuts_NamesApplications(t *testing.T) {
	cuts := history.Cuts{{Name: []byte("redis-app-shop/"), Scope: history.ScopePrefix}}
	for _, name := range []string{"a", "b", "c"} {
		cuts = append(cuts, history.Cut{Name: []byte("redis-app-wiki/0/" + name), Scope: history.ScopeKey})
	}
	if got, want := DescribeCuts(cuts), "the keys of shop and some keys of wiki"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}
