package benchcmd

// Help texts. They are also the source of the manual pages and of docs/reference/commands.md.

const benchHelp = `Measure the throughput and latency of the cluster.

Concurrent callers share one client. By default put and get are measured in
turn; mixed is half puts and half gets. The keys begin with bench/. They are
written before the measurement, and deleted afterwards unless you pass --keep.

Each caller sends its next request as soon as it has an answer. With --rate,
requests start on a schedule instead, and latency counts from the scheduled
time, so a stall delays every request that was due during it.

With --raw and --against, other targets get the same load in the same rounds,
and each ratio is the median over the rounds. --raw measures the bus alone,
with one process per node that only replies. --against takes these values.

  jetstream           a temporary NATS server with JetStream, once with its
                      defaults and once with every write synced
  bucket              a JetStream bucket on the cluster's own NATS servers
  redis               a temporary redis-server that syncs every write
  redis://HOST:PORT   a running Redis server
  broadcast           this cluster, with requests sent to every node
  addressed           this cluster, with requests sent to the owners
  unshared            this cluster, with one message per request`

const benchExample = `  dht bench
  dht bench get --callers 1 --duration 10s
  dht bench put --rate 1000 --svg latency.svg
  dht bench --rounds 5 --raw --against jetstream`
