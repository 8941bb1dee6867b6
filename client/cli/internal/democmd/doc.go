// Package democmd implements the commands that demonstrate placement with random keys: demo and scatter.
//
// To scatter is to put random keys, and to verify that each is stored on the nodes that the rules name and on no other.
// dht scatter does that on a running cluster. dht demo does it on three nodes inside this process, with free ports and
// a temporary directory, so that it affects no other cluster. Read scatter.go first.
package democmd
