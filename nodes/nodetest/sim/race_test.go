//go:build race

package sim_test

// defaultSeeds is lower under the race detector, which makes runs slow and cannot find races in a single thread.
const defaultSeeds = 5
