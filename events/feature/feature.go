// Package feature says what the release of a node supports.
//
// Nodes of all releases may share a cluster, so a node or a client uses a newer part of the protocol only with nodes
// that have it. Releases have announced such parts in several ways: by a flag in [events.Info], by a field that older
// ones leave empty, and by [events.RedisRevision], which despite its name also covers the protocol between nodes. Only
// this package interprets those announcements. Other code asks for a feature by name.
//
// Each feature also has a rule for a node that has not been heard yet, which may run any release. A feature is assumed
// if falling back would be the greater harm, and otherwise counts as lacking.
package feature

import "dht/events"

// Feature is a part of the protocol that some release lacks.
type Feature uint8

// The features, in the order of their releases.
const (
	// Intents are the records that lock keys for a transaction. A release without them takes one for a value. It also
	// rejects versions that are far ahead of its clock, and blocks the purge of tombstones.
	Intents Feature = iota
	// HashTags is [events.Cluster.HashTags]. A release without it drops that field from a map.
	HashTags
	// Reconciliation is the repair of package reconcile, and the ballot floor. A release without it is called legacy.
	Reconciliation
	// Settings are the users and options that the nodes share.
	Settings
	// Outcomes is [events.Request.Outcome].
	Outcomes
	// Confinement is the words "nothing" and "only" in rules.
	Confinement
	// History is the queries for past values. A node may have it and keep no history.
	History
	// Collections are the Redis collections and databases, and the transactions that a node delegates to another.
	Collections
	// GroupCommit is the delegation of several commands of a pipeline as one transaction.
	GroupCommit
	// Summaries are counts of keys that need no listing.
	Summaries
	// OldReads are reads with [events.Request.Old].
	OldReads
	// Authors is [events.Request.Author]. A release without it drops the authors of writes, and relays unchecked logins.
	Authors
	// Spaces are the Redis databases of one application, and scripts that select a database.
	Spaces
	// Guests is [events.Request.Guest]: an owner proposes a write itself, instead of forwarding it to the coordinator.
	Guests
	// StagedCommits are transactions that commit by locking all their keys at once, and [events.Request.Fence]. A
	// release without them would abort such a transaction.
	StagedCommits
	// UnitRefusals is the refusal of a single command of a group commit.
	UnitRefusals
	// Recalls is [events.Request.Until], also in a delegated transaction. A release without it ignores that there.
	Recalls
	// LockExpiries is the event for an expired value that an intent replaces. A release without it loses that event.
	LockExpiries

	count
)

// Set is a set of features.
type Set uint32

// All has every feature.
const All Set = 1<<count - 1

// Assumed has the features that a node counts as having until it has been heard:
//
//   - Without Intents, a transaction on several keys is refused or not atomic.
//   - Without Authors, the writes of a command cannot be undone as one.
//   - Without Reconciliation, a refill does not wait for the node's ballot floor.
//
// The others count as lacking, because the node may have been downgraded, and their fallbacks are only slower. So after
// a restart, a single node that is down makes writes take more round trips, except as [AmongOwners] says.
const Assumed Set = 1<<Intents | 1<<Authors | 1<<Reconciliation

// AmongOwners has the features whose messages pass only between the owners of a key, so that a node that stores nothing
// need not have them. The features of transactions are not among them, because any node may resolve an intent.
const AmongOwners Set = 1<<Guests | 1<<Recalls | 1<<LockExpiries

// Has reports whether f is in the set.
func (s Set) Has(f Feature) bool { return s&(1<<f) != 0 }

// Of returns the features that a node has announced in its info.
func Of(info *events.Info) Set {
	return OfRevision(info.RedisRevision) |
		when(info.Intents, Intents) |
		when(info.HashTags, HashTags, Reconciliation) |
		when(info.Settings != "", Settings) |
		when(info.Outcomes, Outcomes) |
		when(info.Confines, Confinement) |
		when(info.History.Supported, History) |
		when(info.Authors, Authors) |
		when(info.Recalls, Recalls) |
		when(info.Expiries, LockExpiries)
}

// OfRevision returns the features that an [events.RedisRevision] announces.
func OfRevision(revision int) Set {
	return when(revision >= 1, Collections) |
		when(revision >= 2, GroupCommit, Summaries, OldReads) |
		when(revision >= 3, Spaces) |
		when(revision >= 4, Guests, StagedCommits, UnitRefusals)
}

// when returns the set of the given features if they are announced, and otherwise the empty set.
func when(isAnnounced bool, features ...Feature) (s Set) {
	if !isAnnounced {
		return 0
	}
	for _, f := range features {
		s |= 1 << f
	}
	return s
}
