// Package access defines users, their roles, and the key prefixes that they may use. The NATS, TCP and HTTP front ends
// all enforce this one definition. A nil [User] may do everything: that is every client of a cluster without users.
//
// The package reads no file and opens no connection; package configs reads the users file. See docs/guides/security.md.
package access

import (
	"bytes"
	"crypto/tls"
	"fmt"
	"slices"
	"strings"

	"dht/events"
)

// Role is what a user may do.
type Role string

const (
	Reader  Role = "reader"  // gets and lists keys, and hears of their changes
	Writer  Role = "writer"  // puts and deletes them, too
	Monitor Role = "monitor" // sees how nodes are and what they do, and no value
	Admin   Role = "admin"   // all of that; changes the cluster map
	Node    Role = "node"    // is one of the nodes, which answer: only where they are clients of another server
)

// Roles are all there are.
func Roles() []Role { return []Role{Reader, Writer, Monitor, Admin, Node} }

// User is somebody who may use the cluster. Where it has no users everybody is a nil one, which may do everything.
type User struct {
	Name string
	Role Role
	// Keys are prefixes: the user may use keys that begin with one of them. Without any it may use all keys.
	Keys []string
}

// may are the operations of each role.
func (r Role) may(op events.Op) bool {
	switch op {
	case events.OpInfo:
		return true
	case events.OpGet, events.OpKeys:
		return r == Reader || r == Writer || r == Admin || r == Node
	case events.OpPut, events.OpDelete, events.OpUpdate:
		return r == Writer || r == Admin || r == Node
	case events.OpWatch:
		return r == Monitor || r == Admin || r == Node
	case events.OpApply:
		return r == Admin || r == Node
	}
	return r == Node
}

// Needs is the least role that may do op.
func Needs(op events.Op) Role {
	for _, r := range Roles() {
		if r.may(op) {
			return r
		}
	}
	return Node
}

// WithArticle is the role in a sentence: "a reader".
func (r Role) WithArticle() string {
	if r == Admin {
		return "an " + string(r)
	}
	return "a " + string(r)
}

// May returns nil if the user may ask for op at all, else [events.ErrPermission] with what is missing.
func (u *User) May(op events.Op) error {
	switch {
	case u == nil:
		return nil
	case !u.Role.may(op):
		return fmt.Errorf("%w: %s is %s, and %s requires %s", events.ErrPermission, u.Name, u.Role.WithArticle(), op,
			Needs(op).WithArticle())
	case len(u.Keys) > 0 && (op == events.OpWatch || op == events.OpApply || op.Peer()):
		return fmt.Errorf("%w: %s may use %s only, and %s requires access to all keys",
			events.ErrPermission, u.Name, u.scope(), op)
	}
	return nil
}

// Require returns nil if the user has that role, or is an admin, and may use all keys. Otherwise the error says that a
// command, called what, needs it.
func (u *User) Require(role Role, what string) error {
	if u == nil || (u.Role == role || u.Role == Admin || u.Role == Node) && len(u.Keys) == 0 {
		return nil
	}
	return fmt.Errorf("%w: %s requires %s with access to all keys, which %s is not",
		events.ErrPermission, what, role.WithArticle(),
		u.Name)
}

// ByCertificate is the node whose certificate the other end of a connection has shown; nil where it has shown none.
func ByCertificate(state tls.ConnectionState) *User {
	if len(state.PeerCertificates) == 0 { // every configuration that requests a certificate also verifies it
		return nil
	}
	return &User{Name: state.PeerCertificates[0].Subject.CommonName, Role: Node}
}

// scope says in words which keys the user may use.
func (u *User) scope() string {
	var list []string
	for _, prefix := range u.Keys {
		list = append(list, fmt.Sprintf("%q", prefix))
	}
	return "keys that begin with " + strings.Join(list, " or ")
}

// Owns reports whether key is one that the user may use.
func (u *User) Owns(key []byte) bool {
	return u == nil || len(u.Keys) == 0 ||
		slices.ContainsFunc(u.Keys, func(prefix string) bool { return bytes.HasPrefix(key, []byte(prefix)) })
}

// MayUse returns nil if the user may do op with key.
func (u *User) MayUse(op events.Op, key []byte) error {
	if err := u.May(op); err != nil {
		return err
	}
	if !u.Owns(key) {
		return fmt.Errorf("%w: %s may use %s only, not %.64q", events.ErrPermission, u.Name, u.scope(), key)
	}
	return nil
}

// MayList narrows the prefix of a listing to the keys that the user may use. Where these have several prefixes it is an
// error: they are listed one prefix at a time.
func (u *User) MayList(prefix []byte) ([]byte, error) {
	if err := u.May(events.OpKeys); err != nil || u.Owns(prefix) {
		return prefix, err
	}
	var within []string
	for _, own := range u.Keys {
		if strings.HasPrefix(own, string(prefix)) {
			within = append(within, own)
		}
	}
	if len(within) == 1 {
		return []byte(within[0]), nil
	}
	return nil, fmt.Errorf("%w: %s may use %s only: list one of these prefixes at a time",
		events.ErrPermission, u.Name, u.scope())
}

// MayCount returns nil if the user may know how many keys there are.
func (u *User) MayCount() error {
	if err := u.May(events.OpKeys); err != nil || u.Owns(nil) {
		return err
	}
	return fmt.Errorf("%w: %s may use %s only, and may not count all keys", events.ErrPermission, u.Name,
		u.scope())
}

// Redact returns what the user may see of a node's answer to op. A user with some keys only gets the answer to
// [events.OpInfo] without the numbers of keys, bytes and requests.
func (u *User) Redact(op events.Op, answer []byte) []byte {
	if op != events.OpInfo || u.Owns(nil) {
		return answer
	}
	info, err := events.DecodeInfo(answer)
	if err != nil { // a refusal
		return answer
	}
	info.Keys, info.Misplaced, info.Bytes, info.Load, info.Repair = 0, 0, 0, events.Load{}, events.Repair{}
	answer, _ = events.EncodeInfo(info) // it was decoded from the same format
	return answer
}

// Check returns nil if the user may do op with the keys of all reqs. It narrows listings, see [User.MayList].
func (u *User) Check(op events.Op, reqs []events.Request) error {
	if err := u.May(op); err != nil || u == nil || len(u.Keys) == 0 {
		return err
	}
	for i := range reqs {
		r := &reqs[i]
		var err error
		switch {
		case op == events.OpKeys:
			r.Prefix, err = u.MayList(r.Prefix)
		case r.Update == events.UpdateStep || r.Raw: // both name other keys in their values
			err = fmt.Errorf("%w: only nodes may send transactions and intents", events.ErrPermission)
		case len(r.Key) > 0:
			err = u.MayUse(op, r.Key)
		}
		if err == nil && len(r.Other) > 0 {
			err = u.MayUse(op, r.Other)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// CheckMessage is [User.Check] for a message that is forwarded: it returns the one to send.
func (u *User) CheckMessage(op events.Op, message []byte) ([]byte, error) {
	if err := u.May(op); err != nil || u == nil || len(u.Keys) == 0 {
		return message, err
	}
	reqs, err := events.DecodeRequestsOf(op, message)
	if err == nil {
		err = u.Check(op, reqs)
	}
	if err != nil || op != events.OpKeys {
		return message, err
	}
	return events.AppendRequests(nil, reqs...), nil
}
