package collection_test

import (
	"fmt"
	"math/rand/v2"
	"testing"

	"dht/events/collection"
)

// A lazy value has the exact size and value of its moment, whatever happens to the collection afterwards.
func TestLazyValue(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 1))
	text := func() []byte {
		return fmt.Append(nil, []string{"", "\xff", "\"\n", "base64:"}[random.IntN(4)], random.IntN(2))
	}
	for _, kind := range []collection.Kind{collection.Hash, collection.Set, collection.SortedSet} {
		c := collection.New(kind)
		want := map[*collection.LazyValue]string{}
		for i := range 5000 {
			c.Remove(text(), text())
			c.Put(collection.Element{Name: text(), Value: text(), Score: random.NormFloat64()})
			if i%200 == 0 {
				want[c.LazyValue(0)] = string(c.Append(nil))
			}
		}

		for s, value := range want {
			if size := s.Size(); size != len(value) || string(s.Value()) != value {
				t.Fatalf("got %s with size %d, want %s", s.Value(), size, value)
			}
		}
	}
}
