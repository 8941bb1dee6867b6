// Package settings holds what every node of a cluster should know besides the cluster map: users, addresses and the
// like.
//
// Settings are a small map from names to JSON values. Each name has a version, and the newest version wins, so any node
// can change a setting without a majority. A deleted name keeps a tombstone. Two stores are equal once each has adopted
// the newer entries of the other, in whatever order. The package does no I/O; package host saves and exchanges
// stores. Read settings.go first, and then replicator.go.
//
// # Combining
//
// A version is the time of the change, or one more than the previous version if the clock is behind.
//
// A node sends its own changes to all members at once. Every heartbeat carries a digest of the settings, and a node
// that hears a different one exchanges all entries with the sender. A starting node also compares digests first. All
// this uses the apply operation, which only admins and nodes may send.
//
// A node saves the settings in settings.json. One with a JetStream journal saves them in its stream, with the journal's
// metadata.
//
// A node on the machine that has the CA key also copies the settings to settings/NAME in the cluster's directory, and
// loads that copy when it starts. A backup of that directory therefore restores users and revocations. dht invite and
// dht revoke save a copy there too.
//
// # Users
//
// A node's users are those of its users file, overlaid by the settings. The node remembers the file as it last read it,
// and turns each later edit of the file into a change of the settings. The first reading changes no setting, because a
// machine's file may be years old. So nodes that began with different files have different users, and dht status
// reports that.
//
// An outdated file that is read late would get the newest version, and could bring back an old password. Removing a
// user or replacing a password therefore also records a digest of the old credentials. No node admits those credentials
// again, whatever its file says. Only dht users add on a running cluster makes them valid again, so that a removed user
// can be added back with the same NATS key.
//
// Some files need care:
//
//   - A file that is malformed or emptied, or would leave no admin, is ignored. The node keeps the users that it
//     remembers, and a command that edits the file restores them first.
//   - A user that the file no longer has is removed everywhere, and dht status reports that for a week.
//   - Any other edit is dated by the file's modification time, so it loses to a later change on another machine.
//   - A file with a lower "# revision" than at the last reading is an old copy, and can only add unknown names.
//
// A starting node delays logins until its settings are current, for at most ten seconds. The settings count as current
// after an exchange with a node whose own settings are current, or after exchanges with all nodes that can be reached.
// Then the node reads its users file.
//
// A request on the bus is lost if its receiver has not subscribed yet. So during its first two seconds, a node waits
// for the receiver's subscription before it sends.
//
// # Options
//
// A node uses the heal_after of its cluster file until dht apply changes that value. From then on it is a setting, and
// overrides the file on every node. Applying a file without the key turns healing off.
//
// The options history and history_size work alike, except that a file without the key changes nothing: only history =
// "off" deletes the history. dht invite also makes history a setting, and leaves that key out of the new machine's
// cluster file, so that applying that file cannot undo a later change.
package settings
