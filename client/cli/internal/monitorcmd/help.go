package monitorcmd

// Help texts. They are also the source of the manual pages and of docs/reference/commands.md.

const statusHelp = `Show the state of each node, and any problems.

  KEYS              keys of which the node has a copy
  SHARE             its share of all keys (the share expected from the rules)
  READ/S, WRITE/S   requests per second; each is counted at one owner only
  P50, P99          latency within the node, from request to answer
  LINKS             other nodes and external NATS servers that it reaches

Rates and latencies cover the time since each node started, or the period given
with --over. A wide terminal shows more columns, and --json has all fields.

The first line says whether all keys are available, and what the next failure
would do. It considers broken links and "faulty" nodes, which run but cannot
store writes because of their disk or certificate. The problems follow, the
worst first; dht doctor says what to do about them.

The exit status is 5 if a node is down, faulty or without a quorum, unless its
rule is "nothing" and it owns no keys. It is 1 if damaged data makes keys
unavailable. A node that is leaving counts until it has handed over its keys;
--json has it in the field "leaving" of each line.`

const statusExample = `  dht status
  dht status --over 5s
  dht status --json | jq -r 'select(.up|not).name'`

const topHelp = `Show a live, full-screen view of the nodes.

The view has the columns of dht status, the cluster's request rates, its queues
and logs, current problems, and the details of the selected node. It fits a
terminal of 80×24, and shows more on a larger one.

  Up, Down, k, j   select a node
  PgUp, PgDn       move by a page
  g, G             select the first or last node
  Enter            show or hide the details
  s, S             sort by the next or previous column
  r                reverse the order
  /                filter by name, state, rule or operating system
  Esc              clear the filter
  q                quit`

const topExample = `  dht top
  dht top --every 5s`

const monitorHelp = `Show live requests with each node's answer, until interrupted.

There is one line for each request, with its latency, and one for each event on
a node. SUBJECT is a NATS subject pattern that selects requests and events; by
default all are shown. On a narrow screen, a line drops its size, its latency
and then its time, to keep the answers.

SUBJECT may instead select the messages of services, which are shown with the
start of their payloads: dht.public.> has their events, dht.serve.> their
requests to each other, and shop.> the private subjects of the login shop.

Nodes never wait for a monitor. Messages that it cannot show in time are
skipped and counted. The command needs the bus, so it does not work with --tcp.`

const monitorExample = `  dht monitor
  dht monitor 'dht.event.linux.>'
  dht monitor 'dht.serve.shop.>'
  dht monitor dht.put --for 10s --json`

const watchHelp = `Print changes to keys as they happen, until interrupted.

There is one line for each put, delete and expiry of a key that begins with
PREFIX, or of any key if PREFIX is omitted. If changes may have been missed, a
line says so.

With --current, the command first prints a put for each existing key, and then
a line "current". If it may have missed changes, it prints "behind", then the
differences, including deletes, and then "current" again.

With --values, each put includes the value that it wrote, if that is at most 64
KiB. The command needs the bus, so it does not work with --tcp.

With --exec, CMD runs in the system shell for each change, one at a time and in
order. Its stdin is the value of a put, of any size. Its environment has:

  DHT_EVENT     put, delete or expire. Only if --on names them, and without a
                key: current, behind, or lost if changes may have been missed
  DHT_KEY       the key, unless it contains a NUL byte or is not UTF-8
  DHT_KEY64     the key in base64
  DHT_VERSION   the version

Its stdin is empty for all events but put. With --current, CMD also runs for
the keys that have changed during an outage. If CMD fails, the watch stops with
its exit status.

With --output, the value of KEY is written to FILE at the start and after each
put. That implies --current. FILE is replaced atomically, and keeps its mode and
owner. CMD runs only after FILE has changed, and its failure is only a warning.
For the details, see docs/guides/scripts.md.`

const watchExample = `  dht watch user/
  dht watch config/ --current --values
  dht watch --key config/app --output app.conf --exec ./reload.sh
  dht watch config/ --current --exec ./on-change.sh
  dht watch config/ --json | jq -r --unbuffered .key`

const workHelp = `Run a command for each job of a queue, or count the jobs.

A job is a key under PREFIX whose value begins with a JSON object that has the
number "due", in Unix milliseconds. With "due":0 it is due at once. PREFIX must
end with a slash. Any number of workers may run, and each job goes to one.

With --exec, CMD runs in the system shell for one job at a time. Its stdin is
the job's value. Its environment has DHT_KEY and DHT_KEY64, as in dht watch,
and DHT_TRIES, which is 1 for the first try.

If CMD succeeds, the job is deleted. Otherwise it is due again after a second,
and after twice as long each time. After the last try it is parked: "failed"
replaces "due". To enqueue it again, put it with "due" and without "tries".

CMD may take any time. If the worker dies or is cut off, the job is due again
after --lease. So CMD can run more than once for a job. Its process group is
then stopped; use "timeout --foreground", because plain timeout leaves that.
On a signal, the worker lets CMD finish.

Without --exec, the command counts the jobs.`

const workExample = `  dht put mail/7 '{"due":0,"to":"ann"}'
  dht work mail/ --exec ./send-mail.sh
  dht work mail/`

const logHelp = `Print the entries of a log in order, or add one.

A log is a counter, NAME, and a key for each entry below it. NAME must end with
a slash. A reader gets every entry, or an error: if entries have expired or were
deleted before it has read them, or if an undo has taken its last one back.

With --position, the reader stores its place in KEY after each entry, and goes
on from there the next time. --after then applies only while KEY does not exist.

With --exec, CMD runs in the system shell for each entry. Its stdin is the
value, and DHT_NUMBER is the entry's number. If CMD fails, the reader stops with
its exit status. After a crash, CMD may run again for the last entry.`

const logExample = `  dht log audit/ --add 'sold a book' --ttl 7d
  dht log audit/ --after 41
  dht log audit/ --follow --position readers/mail --exec ./notify.sh`
