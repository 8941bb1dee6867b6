package refusal

import (
	"cmp"
	"slices"
)

// windowSize is the number of refusals from which a count takes its key and commands. A single one could blame a rare
// key, and all of them a key that has been fixed.
const windowSize = 64

// window holds the names in the latest refusals, the oldest first.
type window []string

// add appends name, which is empty if the refusal has none.
func (w window) add(name string) window {
	if len(w) == windowSize {
		w = slices.Delete(w, 0, 1)
	}
	return append(w, name)
}

// top returns the n most frequent names, and reports whether there are more.
func (w window) top(n int) (names []string, more bool) {
	counts := map[string]int{}
	for _, name := range w {
		if name != "" && counts[name] == 0 {
			names = append(names, name)
		}
		counts[name]++
	}

	slices.SortStableFunc(names, func(a, b string) int { return cmp.Compare(counts[b], counts[a]) })
	return names[:min(n, len(names))], len(names) > n
}
