// Package placement decides which nodes store a key. It parses rules, and builds the cluster map, which ranks the nodes
// for each key. The rule language is described in docs/guides/placement.md.
//
// Every result is a pure function of the map and the key, and is the same on every machine: no decision depends on a
// clock, on which nodes are up, or on floating point.
package placement
