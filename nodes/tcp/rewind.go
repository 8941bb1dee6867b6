package tcp

import (
	"bytes"
	"slices"

	"dht/events"
)

// A listing (DBSIZE, KEYS, SCAN, RANDOMKEY) cannot be part of a step, and must not divide one. It runs after the steps
// of its stage have committed, with the effect of the commands behind it taken back.

// flip says that a command has created or deleted a key.
type flip struct {
	key     []byte
	existed bool // before the command
}

// rewind is how the keys at some point of a transaction differ from those at its end.
type rewind struct {
	existed map[string]bool
	surplus int64 // how many more keys there were
}

// existence returns for each key of a call whether it exists now, or nothing unless wanted.
func (t *txnView) existence(c *call, wanted bool) (keys []flip) {
	if !wanted {
		return nil
	}
	var set keySet
	set.add(c.keys())
	for _, key := range set.keys {
		keys = append(keys, flip{key, t.exists(key)})
	}
	return keys
}

// flipped returns those results of [txnView.existence] that are no longer true.
func (t *txnView) flipped(before []flip) []flip {
	return slices.DeleteFunc(before, func(f flip) bool { return t.exists(f.key) == f.existed })
}

// list executes the listings of a stage whose parts have committed, the last one first.
func (e *execution) list(listings []int, parts []*part) {
	if len(listings) == 0 {
		return
	}
	s, calls := e.session, slices.Clone(listings)
	for _, p := range parts {
		calls = append(calls, p.calls...)
	}
	slices.Sort(calls)
	s.rewind = rewind{existed: map[string]bool{}}
	defer func() { s.rewind = rewind{} }()
	m := s.server.node.Map()
	for _, i := range slices.Backward(calls) {
		if !e.calls[i].cmd.inStep() {
			e.alone(i)
		}
		for _, f := range e.results[i].flips {
			if !s.ownView || m.Ordinal(m.Index(s.server.node.Name), f.key) > 0 {
				s.rewind.undo(f)
			}
		}
	}
}

func (r *rewind) undo(f flip) {
	if r.existed[string(f.key)] = f.existed; f.existed {
		r.surplus++
	} else {
		r.surplus--
	}
}

// apply corrects the page that answers a request.
func (r *rewind) apply(p *page, asked *events.Request) {
	if len(r.existed) == 0 {
		return
	}
	p.keys = slices.DeleteFunc(p.keys, func(key []byte) bool {
		_, flipped := r.existed[string(key)]
		return flipped
	})
	for key, existed := range r.existed {
		if existed && p.covers([]byte(key), asked) {
			p.keys = append(p.keys, []byte(key))
		}
	}
	slices.SortFunc(p.keys, bytes.Compare)
}

// covers reports whether key would be on the page if it existed.
func (p *page) covers(key []byte, asked *events.Request) bool {
	switch place := events.ScanPlace(key); {
	case !bytes.HasPrefix(key, asked.Prefix):
		return false
	case asked.Scan > 0:
		return place >= asked.Scan && (!p.more || place < p.next.Scan)
	}
	return bytes.Compare(key, asked.After) > 0 && (!p.more || bytes.Compare(key, p.next.After) <= 0)
}
