package repair

import (
	"context"
	"maps"
	"slices"
	"time"

	"dht/events"
)

// maxApart bounds the keys that are noted one by one. Where there are more, everything is
// compared.
const maxApart = 4096

// Disagree notes that the owners of a key may hold different records: one has not stored
// what it was asked to. Soon after all of them are up they hold the same.
func (r *Repair) Disagree(key []byte) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.overflow = r.overflow || len(r.apart) >= maxApart; !r.overflow {
		r.apart[string(key)] = struct{}{}
	}
}

// noted takes the keys of which owners may disagree.
func (r *Repair) noted() (keys map[string]struct{}) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.overflow {
		for _, o := range r.nodes {
			o.compared = time.Time{}
		}
	}
	keys = r.apart
	r.apart, r.overflow = map[string]struct{}{}, false
	return keys
}

// agree has keys of which owners may disagree read from all of them, by their coordinator:
// it brings the newest record to those that lack it, whatever they have promised. It
// reports whether none is left.
func (r *Repair) agree(ctx context.Context) (all bool) {
	m, now := r.by, r.Node.Clock.Now()
	gets := map[string][]events.Request{} // by the coordinator
	all = true
	again := func(key []byte) {
		all = false
		r.Disagree(key)
	}
	for _, key := range slices.Sorted(maps.Keys(r.noted())) {
		owners := m.Names(m.Owners([]byte(key), nil))
		if slices.ContainsFunc(owners, func(name string) bool { return !r.Node.Members().Up(name, now) }) {
			again([]byte(key))
			continue
		}
		get := events.Request{Key: []byte(key), To: owners[0], Level: events.LevelAll, Head: true}
		gets[owners[0]] = append(gets[owners[0]], get)
	}
	for _, name := range m.Names(nil) {
		for some := range slices.Chunk(gets[name], together) {
			answers, err := r.ask(ctx, name, events.OpGet, some...)
			for i := range some {
				if err != nil || answers[i].Code != "" {
					again(some[i].Key)
				}
			}
		}
	}
	return all
}
