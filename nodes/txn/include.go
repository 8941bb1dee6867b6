package txn

import "dht/events"

// Include declares a key whose name the body has computed, and which is probably absent. The commit checks it like any
// other. The transaction must count it in [Txn.Includes].
func (v *View) Include(key []byte) error {
	if v.Declared(key) {
		return nil
	}
	return v.include(key)
}

// maxGuessedIncludes is the number of conflicts after which included keys are read. Until then they are guessed,
// because each read would be a round trip of its own, for which the rest of the group waits.
const maxGuessedIncludes = 2

// include returns the group's entry for a key of [View.Include], and adds it if no other member has that key.
func (a *attempts) include(key []byte, entries map[string]*entry, memory *footprint) (*entry, error) {
	if e := entries[string(key)]; e != nil {
		return e, nil
	}

	// A read fails without effect, whereas a wrong guess would first lock the other keys.
	if a.conflicts >= maxGuessedIncludes || !a.hasOwnersUp(key) {
		read, err := a.readAll([][]byte{key}, events.Request{}, memory)
		if err != nil {
			return nil, err
		}
		entries[string(key)] = read[string(key)]
		return read[string(key)], nil
	}

	answer, ok := a.coordinator.Guess(key, a.level)
	isGuessed := ok && a.usesQuorum()
	if !isGuessed {
		answer = events.Answer{Status: events.StatusAbsent}
	}
	e := newEntry(key, answer)
	e.guessed = isGuessed
	entries[string(key)] = e
	return e, memory.add(len(answer.Value), 0)
}

// hasOwnersUp reports whether a majority of the owners of key seems to be up.
func (m *Manager) hasOwnersUp(key []byte) bool {
	cluster := m.node.Map()
	now := m.node.Clock.Now()
	up := 0
	for _, name := range cluster.Names(cluster.Owners(key, nil)) {
		if name == m.node.Name || m.node.Members().Up(name, now) {
			up++
		}
	}
	return up >= cluster.Majority()
}
