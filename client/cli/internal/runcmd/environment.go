package runcmd

import (
	"maps"
	"slices"
	"strings"

	"dht/client"
	"dht/client/cli/internal/environ"
)

// environment is what a program gets from the keys and from this process.
type environment struct {
	variables []string          // each is NAME=VALUE
	ignored   map[string]string // the values of the keys that an inherited variable hides, by name
}

// newEnvironment adds items to the inherited variables. One that is set already keeps its value, unless override is
// set.
func newEnvironment(inherited []string, items []client.Item, override bool) environment {
	e := environment{variables: slices.Clone(inherited), ignored: map[string]string{}}
	for _, item := range items {
		variable := string(item.Key) + "=" + string(item.Value)
		i := slices.IndexFunc(inherited, func(other string) bool { return hasName(other, item.Key) })
		switch {
		case i < 0:
			e.variables = append(e.variables, variable)
		case override:
			e.variables[i] = variable
		case inherited[i][len(item.Key):] != variable[len(item.Key):]:
			e.ignored[string(item.Key)] = string(item.Value)
		}
	}
	return e
}

// ignoredSince returns the sorted names of the ignored keys that have changed since earlier.
func (e environment) ignoredSince(earlier environment) []string {
	return slices.DeleteFunc(slices.Sorted(maps.Keys(e.ignored)), func(name string) bool {
		value, wasIgnored := earlier.ignored[name]
		return wasIgnored && value == e.ignored[name]
	})
}

// hasName reports whether variable, which is NAME=VALUE, has the name.
func hasName(variable string, name []byte) bool {
	own, _, found := strings.Cut(variable, "=")
	return found && len(own) == len(name) && environ.NameOf([]byte(own)) == environ.NameOf(name)
}

// changedNames returns the sorted names of the variables that differ between two lists.
func changedNames(before, after []string) (names []string) {
	count := map[string]int{}
	for _, variable := range before {
		count[variable]--
	}
	for _, variable := range after {
		count[variable]++
	}

	for variable, n := range count {
		if name, _, _ := strings.Cut(variable, "="); n != 0 {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}
