package replica

import (
	"testing"

	"dht/events"
)

// A lower ballot that arrives late must not undo a promise.
func TestPromises_NeverFall(t *testing.T) {
	key, low, high := []byte("k"), events.Version{1}, events.Version{2}
	for name, steps := range map[string]func(p *promises){
		"a lower promise": func(p *promises) {
			p.promise(key, high)
			p.promise(key, low)
		},
		"a lower floor": func(p *promises) {
			p.raise(high)
			p.raise(low)
		},
		"a lower floor, and then a full table": func(p *promises) {
			p.promise(key, high)
			p.raise(low)
			p.limit = 1
			p.promise([]byte("other"), low)
		},
	} {
		p := &promises{limit: maxPromises, keys: map[uint64]events.Version{}}
		steps(p)
		if got := p.of(key); got != high {
			t.Errorf("after %s, the promise is %s, want %s", name, got, high)
		}
	}

	p := &promises{sinceMap: &mapPromises{}}
	p.raise(high)
	p.raise(low)
	if p.sinceMap.floor != high {
		t.Errorf("the floor for keys that move here is %s, want %s", p.sinceMap.floor, high)
	}
}
