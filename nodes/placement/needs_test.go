package placement_test

import (
	"fmt"
	"math/bits"
	"math/rand/v2"
	"strings"
	"testing"

	"dht/events"
	"dht/nodes/nodetest/needs"
	"dht/nodes/placement"
)

// lettered returns a map whose nodes are named a, b, c and so on.
func lettered(t *testing.T, copies events.Copies, tags bool, rules ...string) *placement.Map {
	t.Helper()
	c := events.Cluster{Name: "c", Epoch: 2, Copies: copies, HashTags: tags}
	for i, rule := range rules {
		c.Nodes = append(c.Nodes, events.Member{Name: string(rune('a' + i)), Rule: rule})
	}
	m, err := placement.Parse(c)
	if err != nil {
		t.Fatal(err)
	}
	return m
}

func TestNeeds_Blocking(t *testing.T) {
	const even, odd, pin = "xxh3 % 2 == 0", "xxh3 % 2 == 1", `prefix "k/"`
	pinned := lettered(t, 1, false, pin, "otherwise", `prefix "x"`)
	moved := lettered(t, 1, false, "otherwise", pin, `prefix "x"`)
	sites := lettered(t, 3, false, even, odd, even, odd, even, odd)
	rare := lettered(t, 1, false, "md5 % 1000000000000 == 7", pin, "otherwise")
	intricate := lettered(t, 1, false, "md5 % 1000003 == 7", pin, "md5 % 1000033 == 7", "otherwise")
	none := []*placement.Map{}
	for name, tt := range map[string]struct {
		m                  *placement.Map
		earlier            []*placement.Map
		prefix, down, want string
	}{
		"pinned":               {pinned, none, "k/", "bc", ""},
		"a shorter prefix":     {pinned, none, "k", "abc", "ab"},
		"an earlier owner":     {moved, []*placement.Map{pinned}, "k/", "ac", "a"},
		"unknown earlier maps": {moved, nil, "k/", "c", "c"},
		"one site":             {sites, none, "", "ab", ""},
		"two owners":           {sites, none, "", "abc", "ac"},
		"a tiny share":         {rare, none, "k/", "ac", "a"},
		"too many residues":    {intricate, none, "k/", "acd", "a"},
	} {
		got := tt.m.Needs([]byte(tt.prefix), tt.earlier).Blocking(strings.Split(tt.down, ""))
		if strings.Join(got, "") != tt.want {
			t.Errorf("%s: blocked by %q, want %q", name, got, tt.want)
		}
	}
}

// For random maps and every set of nodes that are down, Needs agrees with the owners of many keys. If the moduli are
// too large to enumerate, it may only err towards needing more nodes.
func TestNeeds_AgreesWithBruteForce(t *testing.T) {
	stems := []string{"", "a", "ab", "abc", "b", "a{", "a{t}", "a{t}x", "{}"}
	for seed := range uint64(needs.Many(400)) {
		random, exact := rand.New(rand.NewPCG(seed, 0)), seed%4 > 0
		rules := make([]string, 2+random.IntN(4))
		for i := range rules {
			hash := fmt.Sprintf("%s %% %d == %d", []string{"md5", "xxh3"}[random.IntN(2)], 2+random.IntN(2), random.IntN(2))
			if !exact {
				hash = fmt.Sprintf("md5 %% %d in 0..50000", 100_000+i)
			}
			pin := fmt.Sprintf("prefix %q", stems[1+random.IntN(len(stems)-1)])
			rules[i] = []string{"otherwise", hash, hash, pin, pin, "nothing", hash + " only", pin + " only"}[random.IntN(8)]
		}
		copies := events.Copies(random.IntN(len(rules) + 1))
		if copies == 0 {
			copies = events.EveryMatch
		}
		m, prefix := lettered(t, copies, random.IntN(2) == 0, rules...), stems[random.IntN(len(stems))]
		owners, n := ownerSets(m, prefix, stems), m.Needs([]byte(prefix), []*placement.Map{})
		for mask := range uint(1 << m.Len()) {
			var down []string
			for i := range m.Len() {
				if mask&(1<<i) != 0 {
					down = append(down, m.NodeName(i))
				}
			}
			want := true
			for set := range owners {
				want = want && bits.OnesCount(set&mask) <= placement.Spare(copies)
			}
			if got := n.Tolerates(down); got != want && (exact || got) || got != (len(n.Blocking(down)) == 0) {
				t.Fatalf("seed %d, %+v: prefix %q tolerates %q: %v, want %v", seed, m.Cluster(), prefix, down, got, want)
			}
		}
	}
}

// ownerSets returns the owners of many keys with prefix, as bit sets.
func ownerSets(m *placement.Map, prefix string, stems []string) map[uint]bool {
	sets := map[uint]bool{}
	for _, stem := range stems {
		for i := 0; i < 800 && strings.HasPrefix(stem, prefix); i++ {
			var set uint
			for _, owner := range m.Owners(fmt.Append([]byte(stem), i), nil) {
				set |= 1 << owner
			}
			sets[set] = true
		}
	}
	return sets
}
