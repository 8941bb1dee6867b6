package placement

// Preference returns the indexes of all nodes, in the order of the preference list of key.
func (m *Map) Preference(key []byte) []int {
	d := &digests{key: key, hashInput: m.hashInput(key)}
	list := m.preferred(d, nil, len(m.nodes))

	// Only the fourth group is missing. It consists of the non-takers that are not listed yet, so list is also
	// what to exclude.
	if len(list) < len(m.nodes) {
		list = m.appendByScore(list, len(m.nodes), d.hashInput, m.nonTakers, list)
	}
	return list
}
