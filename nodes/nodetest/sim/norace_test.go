//go:build !race

package sim_test

// defaultSeeds is the number of seeds that run unless DHT_SEEDS is set.
const defaultSeeds = 40
