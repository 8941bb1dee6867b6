// Package placement decides which nodes store a key. It parses rules, and builds the cluster map, which ranks the nodes
// for each key. The rule language is described in docs/guides/placement.md.
//
// Every result is a pure function of the map and the key, and is the same on every machine: no decision depends on a
// clock, on which nodes are up, or on floating point.
//
// A rule claims the keys that it matches. The owners of a key are its first claimants, followed by other nodes if more
// copies are needed. At every-match they are all its claimants. Read rule.go, map.go and preference.go first: they
// place a key. Most other files reason about all keys at once: whether some have no owner (gap.go), how many each node
// owns (shares.go), how many move to another map (change.go), and which nodes a prefix needs (needs.go).
package placement
