//go:build !race

package sim_test

// usualSeeds are judged unless DHT_SEEDS says how many.
const usualSeeds = 40
