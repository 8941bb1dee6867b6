//go:build race

package sim_test

// usualSeeds are judged. The race detector makes them slow, and has nothing to see in one
// thread.
const usualSeeds = 5
