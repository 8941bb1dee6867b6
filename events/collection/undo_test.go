package collection_test

import (
	"fmt"
	"math/rand/v2"
	"testing"

	"dht/events/collection"
)

func TestUndoPuts(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 1))
	text := func() []byte { return fmt.Append(nil, random.IntN(20)) }
	for _, kind := range []collection.Kind{collection.Hash, collection.Set, collection.SortedSet} {
		c := collection.New(kind)
		put := func() { c.Put(collection.Element{Name: text(), Value: text(), Score: random.NormFloat64()}) }
		for range 300 {
			c.Remove(text())
			put()
			want := string(c.Append(nil))
			before := c.LazyValue(0)

			c.Savepoint()
			for range 3 {
				put()
				c.Elements() // sorts
			}
			removed := random.IntN(4) == 0 && c.Remove(text()) > 0
			c.UndoPuts()

			if before.IsCurrent() == removed {
				t.Fatalf("%s: current = %v, removed = %v", kind, before.IsCurrent(), removed)
			}
			if size := before.Size(); size != len(want) || string(before.Value()) != want {
				t.Fatalf("got %s with size %d, want %s", before.Value(), size, want)
			}
		}
	}
}
