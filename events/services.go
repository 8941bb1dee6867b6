package events

import "strings"

// This file has the subjects on which the programs of different users communicate. They are below the cluster's prefix,
// where no user has private subjects. Only the user that a subject names first may publish on it.

// UserHeader names the sender of a request on [Subjects.Serve].
const UserHeader = "Dht-User"

// Public matches what a user publishes for all others: "dht.public.shop.>".
func (s Subjects) Public(user string) string { return s.prefix + ".public." + user + ".>" }

// AllPublic matches [Subjects.Public] of all users.
func (s Subjects) AllPublic() string { return s.prefix + ".public.>" }

// Ask matches a user's requests to other users, such as "dht.ask.shop.billing.charge". A node relays them to
// [Subjects.Serve].
func (s Subjects) Ask(user string) string { return s.prefix + ".ask." + user + ".*.>" }

// ParseAsk splits a subject that matches [Subjects.Ask].
func (s Subjects) ParseAsk(subject string) (from, to, rest string) {
	from, rest, _ = strings.Cut(strings.TrimPrefix(subject, s.prefix+".ask."), ".")
	to, rest, _ = strings.Cut(rest, ".")
	return from, to, rest
}

// Serve returns the subject on which a user receives the requests of others: "dht.serve.billing.charge". Only nodes
// publish on it.
func (s Subjects) Serve(user, rest string) string { return s.prefix + ".serve." + user + "." + rest }

// AllServed matches [Subjects.Serve] of all users.
func (s Subjects) AllServed() string { return s.prefix + ".serve.>" }

// Reply returns the subject on which a user answers a request that a node has relayed.
func (s Subjects) Reply(user, node, token string) string {
	return s.prefix + ".reply." + user + "." + node + "." + token
}
