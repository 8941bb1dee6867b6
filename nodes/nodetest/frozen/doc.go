// Package frozen tests that the data of every release opens whole. It consists only of tests.
//
// Each archive in testdata is named after a commit. The script .ci/freeze has run that commit's program, and archived
// the home directory of each machine: cluster files, certificates, logins and data. The test starts this version's
// nodes on a copy, as a user does who has stopped all nodes and replaced the program.
//
// The cluster has the nodes linux, mac and pi, and a client on the machine desktop. pi was stopped, a change from two
// copies to three was begun, and the other nodes were killed amid transactions. An archive lacks what its release
// could not do. The script drives only the latest release; its history has the steps for the earlier ones.
//
// The directory want in an archive has what the release itself reported, so that an archive never needs to change:
//
//	nodes          MACHINE ARGS…, the commands that start the nodes
//	dump.jsonl     dht dump, before the transactions
//	transactions   KEY KEY COUNT: each transaction increments both keys, and at least COUNT have committed
//	users.jsonl    dht users list
//	rights         allowed|refused MACHINE USER PASSWORD ARGS…; the user - is the machine's own login
//	history.jsonl  dht history of one key
//	undo           the command that the release printed after a delete
//	undone.jsonl   dht dump of the deleted keys
//
// Since 0.15.0 an archive has a second cluster in the directory one-copy, with its own directory want. Its nodes linux
// and mac keep one copy of each key. They were killed while one transaction across both was pending, and another had
// committed but still locked its key on mac. Besides nodes, dump.jsonl and transactions, it has:
//
//	locked         pending|committed KEY KEY COUNT: the state of the primary, and the value that both keys must get
//
// The archives age. Their TTLs and their history last until 2100 or longer. No flag extends the life of a certificate,
// so those expire, and the nodes must then renew them, as they must for a user.
package frozen
