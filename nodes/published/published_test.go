package published_test

import (
	"fmt"
	"maps"
	"strings"
	"testing"

	"dht/nodes/database"
	"dht/nodes/published"
)

// Nodes of different releases compare these texts, so they must not change.
func TestCounter_CountsByApplication(t *testing.T) {
	var c published.Counter
	shop := published.AppOf("redis-app-shop/")
	for i, tt := range []struct{ channel, want string }{
		{"news", "811c9dc5=1"},
		{"redis-app-shop/orders", string(shop) + "=1"},
		{"redis-app-shop/news", string(shop) + "=2"},
		{"redis-app-No Name/news", "811c9dc5=2"},
	} {
		if total, byApp := c.Add([]byte(tt.channel)); total != uint64(i+1) || byApp != tt.want {
			t.Errorf("Add(%q) = %d, %q; want %d, %q", tt.channel, total, byApp, i+1, tt.want)
		}
	}

	want := published.Counts{"811c9dc5": 2, shop: 2}
	if total, byApp := c.Load(); total != 4 || !maps.Equal(published.ParseCounts(byApp), want) {
		t.Errorf("Load() = %d, %q; want 4, %q", total, byApp, want)
	}
}

func TestCounter_BoundsTheHeartbeat(t *testing.T) {
	var c published.Counter
	channel := func(i int) []byte { return fmt.Appendf(nil, "redis-app-%s%d/news", strings.Repeat("x", 500), i) }
	for i := range 1000 {
		c.Add(channel(i))
	}
	c.Add(channel(0)) // keeps its own count

	_, byApp := c.Load()
	counts := published.ParseCounts(byApp)
	first := published.AppOf(database.SpaceOf(channel(0)))
	if len(byApp) > 1000 || counts[published.AnyApp] != 1000-published.MaxApps || counts[first] != 2 {
		t.Errorf("the counts are %q, want %d applications and one entry for the others", byApp, published.MaxApps)
	}
}

func TestParseCounts_RejectsWhatNoNodeSends(t *testing.T) {
	tooMany := published.Counts{}
	for i := range published.MaxApps + 2 {
		tooMany[published.App(fmt.Sprint(i))] = 1
	}
	for _, text := range []string{"", "a", "a=1 b=-1", "123456789=1", tooMany.String()} {
		if got := published.ParseCounts(text); got != nil {
			t.Errorf("ParseCounts(%q) = %v, want nil", text, got)
		}
	}
}
