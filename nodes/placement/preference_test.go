package placement_test

import (
	"encoding/binary"
	"fmt"
	"hash/fnv"
	"math/rand/v2"
	"testing"

	"dht/events"
)

// Every release must compute the same owners: existing records are stored there, and a cluster may run several
// releases.
func TestPreference_StaysTheSame(t *testing.T) {
	random, all := rand.New(rand.NewPCG(1, 2)), fnv.New64a()
	record := func(places []int) {
		for _, place := range places {
			all.Write(binary.BigEndian.AppendUint16(nil, uint16(place)))
		}
	}
	rules := []func() string{
		func() string { return fmt.Sprintf("md5 %% %d == 0", 2+random.IntN(9)) },
		func() string { return fmt.Sprintf(`prefix "%d"`, random.IntN(10)) },
		func() string { return fmt.Sprintf("otherwise weight %d", 1+random.IntN(9)) },
		func() string { return "otherwise" },
	}
	for range 60 {
		n := 1 + random.IntN(40)
		m := mustParse(t, many(n, events.Copies(1+random.IntN(min(n, 12))),
			func(int) string { return rules[random.IntN(len(rules))]() }))
		for key := range 100 {
			record(m.Preference(fmt.Append(nil, key)))
			record(m.Owners(fmt.Append(nil, key), nil))
		}
	}
	if got, want := all.Sum64(), uint64(0x6767aafa8771c350); got != want {
		t.Errorf("the owners of some keys have changed: their hash is %#x, want %#x", got, want)
	}
}
