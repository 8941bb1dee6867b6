package democmd

// Help texts. They are also the source of the manual pages and of docs/reference/commands.md.

const scatterHelp = `Put random keys and verify their placement.

The command queries every node about each key, checks the answers against the
rules, and prints each node's actual and expected share. The exit status is 1
if a key is missing, or is stored on a node that does not own it.

The keys stay in the cluster unless you pass --clean.`

const scatterExample = `  dht scatter --count 1000
  dht scatter --count 1000 --svg scatter.svg
  dht scatter --clean`

const demoHelp = `Demonstrate a cluster of three nodes in one process.

The demo puts 100 random keys, verifies their placement, restarts all nodes,
and reads every key back. With --copies 3 it also reads them while one node is
stopped. The exit status is 0 if every check passes.

It uses free ports and a temporary directory, so it does not affect a running
cluster.`

const demoExample = `  dht demo
  dht demo --copies 3`
