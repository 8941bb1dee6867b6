package history_test

import (
	"fmt"
	"math/rand/v2"
	"testing"

	"dht/nodes/history"
)

func randomKey(random *rand.Rand) []byte {
	key := make([]byte, 1+random.IntN(6))
	for i := range key {
		key[i] = "abc/:"[random.IntN(5)]
	}
	return key
}

func randomCut(random *rand.Rand) history.Cut {
	return history.Cut{Name: randomKey(random), Scope: history.Scope(random.IntN(3))}
}

func TestCut_Intersect(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	for range 100_000 {
		a, b := randomCut(random), randomCut(random)
		key := append(a.Name[:len(a.Name):len(a.Name)], randomKey(random)[1:]...)
		common, ok := a.Intersect(b)
		if got, want := ok && common.Has(key), a.Has(key) && b.Has(key); got != want {
			t.Fatalf("the intersection of %+v and %+v has %q: got %t, want %t", a, b, key, got, want)
		}
	}
}

func TestSimplify_LosesNoKey(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	for range 50 {
		var cuts history.Cuts
		for range random.IntN(1000) {
			c := randomCut(random)
			c.Name = fmt.Appendf(nil, "%0*d%s", random.IntN(140), random.IntN(99), c.Name)
			cuts = append(cuts, c)
		}

		simple := cuts.Simplify()
		if len(simple) > 256 {
			t.Fatalf("%d cuts remain", len(simple))
		}
		for _, c := range cuts {
			for _, suffix := range []string{"", "x", "x/y"} {
				if key := fmt.Appendf(nil, "%s%s", c.Name, suffix); c.Has(key) && !simple.Has(key) {
					t.Fatalf("%q is lost", key)
				}
			}
		}
	}
}
