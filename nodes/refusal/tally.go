package refusal

import "slices"

// maxTallied is the number of names in a tally.
const maxTallied = 8

// tally estimates which names are the most frequent, in bounded memory, by the Space-Saving algorithm. It is sorted by
// descending count, and contains every name whose share exceeds 1/maxTallied.
type tally []tallied

type tallied struct {
	name  string
	count int64
}

// add counts name, unless it is empty.
func (t tally) add(name string) tally {
	if name == "" {
		return t
	}

	i := slices.IndexFunc(t, func(e tallied) bool { return e.name == name })
	if i < 0 {
		if len(t) < maxTallied {
			t = append(t, tallied{})
		}
		i = len(t) - 1
		t[i].name = name // it inherits the count of the name that it replaces
	}

	t[i].count++
	for ; i > 0 && t[i].count > t[i-1].count; i-- {
		t[i], t[i-1] = t[i-1], t[i]
	}
	return t
}

// top returns the n most frequent names, and reports whether there are more.
func (t tally) top(n int) (names []string, more bool) {
	for _, e := range t[:min(n, len(t))] {
		names = append(names, e.name)
	}
	return names, len(t) > n
}
