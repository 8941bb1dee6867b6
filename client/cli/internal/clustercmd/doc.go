// Package clustercmd implements the commands that plan and make changes to a cluster: rules, apply, balance, invite,
// drain, replace, confirm-loss and acknowledge.
//
// The cluster map lists the nodes, their rules and the number of copies, and its epoch rises by one with each change. A
// command here only proposes the next map. The nodes move the keys, so an interrupt ends the display and not the
// change. Before it proposes a map, a command shows what will move, and asks for confirmation unless the user has given
// it.
//
// Read change.go first: it has the steps of every change that this package proposes. mapdiff.go and usage.go produce
// the preview. dht invite begins in invite.go, and inviter.go has its side of the join protocol, which
// docs/design/trust.md explains.
package clustercmd
