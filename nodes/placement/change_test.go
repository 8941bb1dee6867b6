package placement_test

import (
	"fmt"
	"math"
	"math/big"
	"slices"
	"strings"
	"testing"

	"dht/events"
	"dht/nodes/nodetest/needs"
	"dht/nodes/placement"
)

// moved formats moves as "from>to share", preceded by the prefix if there is one.
func moved(c placement.Change) string {
	var list []string
	for _, m := range c.Moves {
		list = append(list, strings.TrimSpace(fmt.Sprintf("%s %s>%s %s", m.Prefix, m.From, m.To, m.Share.RatString())))
	}
	return strings.Join(list, "; ")
}

func TestCompare_Exact(t *testing.T) {
	two := cluster(1, "a: md5 % 4 == 0", "b: otherwise")
	pinned := cluster(1, `eu: prefix "eu/"`, "a: md5 % 4 == 0", "b: otherwise")
	const linux, mac, android = "linux: md5 % 2 == 0", "mac: sha1 % 3 == 0", "android: otherwise"
	for name, tt := range map[string]struct {
		before, after events.Cluster
		want          string
	}{
		"nothing":       {three(1), three(1), ""},
		"a fourth node": {three(1), cluster(1, linux, mac, android, "phone: otherwise"), "android>phone 1/6"},
		"a heavier node": {cluster(1, "a: otherwise", "b: otherwise"),
			cluster(1, "a: otherwise", "b: otherwise weight 3"), "a>b 1/4"},
		"another rule":  {three(1), cluster(1, "linux: md5 % 4 == 0", mac, android), "linux>android 1/6; linux>mac 1/12"},
		"one leaves":    {three(1), cluster(1, linux, android), "mac>android 1/6"},
		"another order": {three(1), cluster(1, mac, linux, android), "linux>mac 1/6"},
		"more copies":   {three(1), three(3), ">mac 5/6; >android 2/3; >linux 1/2"},
		"fewer copies":  {three(3), three(1), "mac> 5/6; android> 2/3; linux> 1/2"},
		"every match":   {three(1), three(events.EveryMatch), ">mac 1/6"},
		"a fourth node, three copies": {many(3, 3, others), many(4, 3, others),
			"node0>node3 1/4; node1>node3 1/4; node2>node3 1/4"},
		"a new prefix": {two, pinned, "eu/ b>eu 3/4; eu/ a>eu 1/4"},
		"a prefix within another": {pinned,
			cluster(1, `fr: prefix "eu/fr/"`, `eu: prefix "eu/"`, "a: md5 % 4 == 0", "b: otherwise"), "eu/fr/ eu>fr 1"},
		"a pinned node leaves": {pinned, two, "eu/ eu>b 3/4; eu/ eu>a 1/4"},
	} {
		c := placement.Compare(mustMap(t, tt.before), mustMap(t, tt.after))
		if got := moved(c); got != tt.want || !c.Exact {
			t.Errorf("%s: exact %v\n got %s\nwant %s", name, c.Exact, got, tt.want)
		}
	}
}

func others(int) string { return "otherwise" }

// changes returns pairs of maps of every kind.
func changes() map[string][2]events.Cluster {
	return map[string][2]events.Cluster{
		"one copy": {
			cluster(1, "a: md5 % 4 == 0", "b: otherwise weight 3", "c: otherwise", "d: sha1 % 3 == 0"),
			cluster(1, "d: md5 % 3 == 0", "a: otherwise", "b: otherwise weight 2", "e: otherwise weight 2")},
		"two copies": {
			cluster(2, "a: sha256 % 10 in 0..3", "b: otherwise weight 2", "c: otherwise", "d: xxh3 % 5 == 0", "e: otherwise"),
			cluster(2, "a: sha256 % 10 in 0..5", "b: otherwise", "c: xxh3 % 5 == 1", "d: otherwise weight 4", "f: otherwise")},
		"others in rank order": {
			cluster(3, "a: md5 % 5 == 0", "b: md5 % 5 == 1", "c: md5 % 5 == 2", "d: md5 % 5 in 3..4"),
			cluster(3, "a: md5 % 5 == 0", "b: md5 % 5 == 1", "c: otherwise weight 3", "e: md5 % 5 == 3")},
		"prefixes": {
			cluster(2, `p: prefix "eu/"`, "a: md5 % 2 == 0", "b: otherwise", `x: prefix "eu/x"`, "c: otherwise"),
			cluster(2, "a: md5 % 3 == 0", `p: prefix "us/"`, "b: otherwise", "c: otherwise")},
		"fewer copies": {cluster(3, "a: md5 % 2 == 0", "b: otherwise", "c: otherwise", "d: sha1 % 2 == 0"), three(2)},
		"sampled, for large moduli": {
			cluster(2, "a: md5 % 99991 in 0..49994", "b: md5 % 99989 in 0..33329", "c: otherwise"),
			cluster(2, "a: md5 % 99991 in 0..29994", "b: md5 % 99989 in 0..33329", "c: otherwise", "d: otherwise weight 2")},
		"sampled, with prefixes": {
			cluster(1, `x: prefix "eu/x"`, `p: prefix "eu/"`, "a: md5 % 99991 in 0..49994", "c: otherwise"),
			cluster(1, "a: md5 % 99989 in 0..49994", `p: prefix "us/"`, "c: otherwise")},
		"sampled, for many nodes": {many(16, 4, others), many(17, 4, others)},
	}
}

// The moves that Compare predicts match the owners of 100,000 keys in both maps, and the nodes' shares.
func TestCompare_AgainstCounting(t *testing.T) {
	needs.Time(t)
	needs.Speed(t)
	for name, pair := range changes() {
		before, after := mustMap(t, pair[0]), mustMap(t, pair[1])
		c := placement.Compare(before, after)
		if c.Exact == strings.HasPrefix(name, "sampled") {
			t.Errorf("%s: exact %v", name, c.Exact)
		}
		checkSums(t, name, c)
		const keys = 100_000
		prefixes := []string{""}
		if strings.Contains(name, "prefixes") {
			prefixes = []string{"", "eu/", "eu/x", "us/"}
		}
		counts := map[string]float64{}
		for i := range keys {
			prefix := prefixes[i%len(prefixes)]
			key := []byte(prefix + fmt.Sprint(i))
			predicted := c.Of(key)
			for i, m := range movesOf(before.Names(before.Owners(key, nil)), after.Names(after.Owners(key, nil))) {
				counts[prefix+" "+m] += float64(len(prefixes)) / keys
				if len(predicted) <= i || predicted[i].From+">"+predicted[i].To != m || predicted[i].Prefix != prefix &&
					len(prefixes) > 1 {
					t.Fatalf("%s: Of(%q) = %v, want %s at index %d", name, key, predicted, m, i)
				}
			}
		}
		for _, m := range c.Moves {
			share, _ := m.Share.Float64()
			counts[m.Prefix+" "+m.From+">"+m.To] -= share
		}
		for move, difference := range counts {
			if math.Abs(difference) > 0.01 {
				t.Errorf("%s: the counted share of %s differs by %.4f from Compare: %s",
					name, move, difference, moved(c))
			}
		}
	}
}

// movesOf pairs the owners that a key loses with those that it gains.
func movesOf(before, after []string) (list []string) {
	lost := slices.DeleteFunc(slices.Clone(before), func(n string) bool { return slices.Contains(after, n) })
	gained := slices.DeleteFunc(slices.Clone(after), func(n string) bool { return slices.Contains(before, n) })
	for i := range max(len(lost), len(gained)) {
		list = append(list, strings.Join(lost[min(i, len(lost)):min(i+1, len(lost))], "")+">"+
			strings.Join(gained[min(i, len(gained)):min(i+1, len(gained))], ""))
	}
	return list
}

// checkSums checks that the moves to and from each node add up to the change of its share.
func checkSums(t *testing.T, name string, c placement.Change) {
	t.Helper()
	for _, n := range c.Nodes {
		sum := new(big.Rat)
		if n.Before != nil {
			sum.Add(sum, n.Before.Share)
		}
		for _, m := range c.Moves {
			switch {
			case m.Prefix != "":
			case m.From == n.Name:
				sum.Sub(sum, m.Share)
			case m.To == n.Name:
				sum.Add(sum, m.Share)
			}
		}
		if n.After != nil {
			sum.Sub(sum, n.After.Share)
		}
		if off, _ := sum.Float64(); math.Abs(off) > 0.01 || c.Exact && sum.Sign() != 0 {
			t.Errorf("%s: %s is %s off", name, n.Name, sum)
		}
	}
}

// A leaving node is stranded if the leaving nodes may hold a quorum of some key's copies.
func TestCompare_Stranded(t *testing.T) {
	for name, tt := range map[string]struct {
		copies  events.Copies
		leaving int
		want    int
	}{
		"one copy": {1, 1, 1}, "two copies": {2, 1, 0}, "both of two copies": {2, 2, 2}, "three copies": {3, 1, 0},
		"two of three copies": {3, 2, 2}, "every match": {events.EveryMatch, 1, 1}, "no node leaves": {1, 0, 0},
	} {
		c := placement.Compare(mustMap(t, many(6, tt.copies, others)), mustMap(t, many(6-tt.leaving, tt.copies, others)))
		if len(c.Stranded) != tt.want || len(c.Nodes) != 6 || c.Nodes[5].After == nil != (tt.leaving > 0) {
			t.Errorf("%s: %v are stranded, want %d of %d", name, c.Stranded, tt.want, tt.leaving)
		}
	}
}
