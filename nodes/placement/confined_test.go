package placement_test

import (
	"fmt"
	"math"
	"slices"
	"strings"
	"testing"

	"dht/events"
	"dht/nodes/placement"
)

const rest, phoneOnly = "otherwise", `prefix "p/" only`

func TestConfined_Rules(t *testing.T) {
	for text, valid := range map[string]bool{"nothing": true, phoneOnly: true, "md5 % 9 in 1..2 only": true,
		"only": false, "nothing only": false, "otherwise only": false, "otherwise weight 2 only": false} {
		if r, err := placement.ParseRule(text); (err == nil) != valid || valid && (r.String() != text || !r.Confines()) {
			t.Errorf("%s is parsed as %s, %v", text, r, err)
		}
	}
}

// Owners, shares and moves agree, and a confined node gets no further copies.
func TestConfined_Owners(t *testing.T) {
	const even, odd, keys = "md5 % 2 == 0", "md5 % 2 == 1", 5000
	for _, tt := range []struct {
		copies events.Copies
		rules  []string
		voters string
		last   float64 // the share of the last node
	}{
		{3, []string{rest, rest, rest, "nothing"}, "abc", 0},
		{3, []string{even, odd, rest, phoneOnly}, "abc", 0},
		{3, []string{even, odd, odd, even, "sha1 % 4 == 0 only"}, "abcd", 0.25},
		{3, []string{rest, rest, "nothing"}, "abc", 1},
		{3, []string{even, odd, "nothing", "nothing"}, "abc", 0},
		{events.EveryMatch, []string{rest, "nothing"}, "a", 0},
	} {
		m, owned := lettered(t, tt.copies, false, tt.rules...), make([]float64, len(tt.rules))
		for k := range keys {
			key := fmt.Append(nil, k)
			owners, all := m.Owners(key, nil), m.Preference(key)
			if len(all) != m.Len() || !slices.Equal(owners, all[:max(1, tt.copies)]) {
				t.Fatalf("%q: owners %v, preference %v", tt.rules, owners, all)
			}
			for _, i := range owners {
				owned[i] += 1.0 / keys
			}
		}
		if got := strings.Join(m.Voters(), ""); got != tt.voters || math.Abs(owned[m.Len()-1]-tt.last) > 0.03 {
			t.Errorf("%q: voters %s, shares %v", tt.rules, got, owned)
		}
		for i, n := range m.Shares().Nodes {
			if share, _ := n.Share.Float64(); math.Abs(share-owned[i]) > 0.03 {
				t.Errorf("%q: %s owns %.2f, want %.2f", tt.rules, n.Name, owned[i], share)
			}
		}
		checkSums(t, fmt.Sprint(tt.rules), placement.Compare(lettered(t, 1, false, rest), m))
	}
}

func TestConfined_Unaffected(t *testing.T) {
	of := func(copies events.Copies, rules ...string) *placement.Map {
		return lettered(t, copies, false, rules...)
	}
	for name, tt := range map[string]struct {
		before, after *placement.Map
		want          bool
	}{
		"it joins":              {of(1, rest), of(1, rest, "nothing"), true},
		"more copies":           {of(1, rest, "nothing"), of(2, rest, "nothing", rest), true},
		"it keeps its prefix":   {of(1, rest, phoneOnly), of(1, rest, phoneOnly, rest), true},
		"it loses a part":       {of(1, rest, phoneOnly), of(1, `prefix "p/x"`, phoneOnly, rest), false},
		"it loses its prefix":   {of(1, rest, phoneOnly), of(1, rest, "nothing"), false},
		"its keys are copied":   {of(1, rest, phoneOnly), of(2, rest, phoneOnly, rest), false},
		"it had to take copies": {of(2, rest, "nothing"), of(2, rest, "nothing", rest), false},
		"it has to take copies": {of(1, rest, "nothing"), of(2, rest, "nothing"), false},
	} {
		if got := tt.after.Unaffected("b", []*placement.Map{tt.before}); got != tt.want || tt.after.Unaffected("b", nil) {
			t.Errorf("%s: unaffected is %t", name, got)
		}
	}
}
