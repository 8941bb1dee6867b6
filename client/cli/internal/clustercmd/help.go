package clustercmd

// Help texts. They are also the source of the manual pages and of docs/reference/commands.md.

const rulesHelp = `Check a cluster file and show each node's share of the keys.

The command needs no running node. It shows the share that each rule claims,
the share that each node stores, and where rules overlap. The exit status is 1
if a node would refuse the file: for example, if some keys have no owner, two
nodes have the same address, or other nodes cannot dial an address.

With --against it shows which keys would move if FILE replaced OTHER. The exit
status is 1 if nodes that use OTHER would not accept FILE. For the actual
number of keys, run dht apply FILE --dry-run.`

const rulesExample = `  dht rules
  dht rules configs/three.toml
  dht rules new.toml --against old.toml
  dht rules --live > new.toml`

const applyHelp = `Apply the nodes, rules and copies of a cluster file to a running cluster.

--copies and --rule change only what they name, and the nodes keep their order.
Your cluster file follows, if it was up to date.

The command shows which keys will move, warns if some will not fit on a disk,
and asks for confirmation. A change needs more than half of the nodes, and must
leave available keys available. It completes once all affected nodes are up.

Start a new node with the new file before you apply it; the node waits until it
is added. Keep a removed node running until the command says that it may be
stopped. Its machine keeps its access until you run dht revoke.

The epoch is incremented automatically. If the file's epoch is lower than the
cluster's, the file may be outdated: the command lists the newer changes that
it would undo, and asks about them separately. To start from the current
settings, run dht rules --live.

The file's heal_after, history and history_size are sent to all nodes. A file
without heal_after turns healing off. One without history or history_size keeps
the current value: only history = "off" deletes the history. Other settings,
such as memory, need a restart, and the command names those that differ.

A change waits for the previous one to finish, unless you pass --now. Of two
simultaneous changes, one is refused. Ctrl-C stops the display, not the change;
run the same command again to see the progress.

Without -c, the command connects to the addresses in FILE. If the CA that FILE
names is missing, it uses your default cluster file.`

const applyExample = `  dht apply --copies 3
  dht apply --rule 'linux=md5 % 2 == 0' --rule mac=otherwise
  dht rules --live > new.toml
  dht apply new.toml --dry-run
  dht apply new.toml
  dht apply new.toml --yes --if-epoch 7`

const drainHelp = `Move a node's keys to the other nodes, and remove it from the cluster.

Keep the node running until the command says that it may be stopped. The command
ends as dht revoke does, so the machine can no longer read or write keys. Only
the login that the command itself uses stays valid.

The keys' history stays on the node, and can be read only while it runs and is
not revoked. --keep-access skips the revocation.

The command shows what else must change, and asks. If too few nodes remain, it
proposes fewer copies. If no rule would claim some keys, it proposes the rule
"otherwise" for another node. If dht invite has added the node to your cluster
file, it is removed from there too. Otherwise remove it yourself, or the next
dht apply would add it again.

In a script or with --yes, the command changes the copies and rules only as
--copies and --rule say, and edits the cluster file only with one of those
flags. If too few nodes remain for the copies, a node whose rule is "nothing" or
ends in "only" then gets all keys.

A node that is down can be removed as well. If it may hold the only copy of
some keys, you must pass --lose-keys. That may undo its unfinished transactions.

For a node that is leaving already, the command waits for its keys to move, or
gives it up if it is down or has lost its data. For one that has left, it
succeeds, unless keys may have been lost and you do not pass --lose-keys.`

const drainExample = `  dht drain mac --dry-run
  dht drain mac
  dht drain pi --copies 2 --yes`

const replaceHelp = `Replace a node with a new one, for example after its machine has failed.

NEW takes over the rule of OLD and its position in the cluster map. Start NEW
first, with a cluster file that lists it. If keys have several copies, NEW
fetches them from the other nodes. Once they have moved, OLD is revoked as by
dht revoke, unless you pass --keep-access.

If OLD is down and may hold the only copy of some keys, you must pass
--lose-keys.`

const replaceExample = `  dht replace mac mini --dry-run
  dht replace mac mini`

const confirmLossHelp = `Let a node serve again after its data was permanently lost.

With one copy of each key, a node that starts with an empty data directory
serves nothing if it has run before, because its disk may only be unmounted.
So does a node that starts with an older copy of its directory, such as a
backup. With several copies, a node waits only if all nodes are empty.

This command confirms that the data is lost. The node then serves what its
directory has, and accepts writes. Copies on other nodes are not given up.
With several copies, run it for each node that dht status names. A transaction
that the node had not finished may be undone, even if it was acknowledged.

Then load a dump with --missing, which keeps the newer values of other keys.
Keys that were deleted since the dump return, also on the other nodes.`

const confirmLossExample = `  dht confirm-loss mac
  dht load monday.jsonl --missing`

const balanceHelp = `Propose weights that match each node's disk space, and show what would move.

A node's capacity is its free space plus what its keys use. The command looks
for the weights, up to 20, under which the most data fits before a node is
full. It proposes them if they gain at least a tenth. It changes only the
weights of "otherwise" rules, and those nodes must be up.

Nothing changes unless you pass --apply.`

const balanceExample = `  dht balance
  dht balance --apply`

const acknowledgeHelp = `Clear the notice that the cluster removed a node that stayed down.

With heal_after in the cluster file, the cluster removes such a node by itself.
dht status, the web UI and an alert show that until you acknowledge it.

If the machine returns, it rejoins with its old rule, also after you have
acknowledged the removal. --no-rejoin prevents that.`

const acknowledgeExample = `  dht acknowledge pi
  dht acknowledge pi --no-rejoin
  dht acknowledge --refusals`
