package paxos

import (
	"bytes"
	"hash/maphash"
	"strconv"

	"dht/events"
)

// This file decides whether two messages carry the same write, and under which key [dedupCache] keeps its outcome:
//
//	the write has             cache key            it is a duplicate if
//	an ID from its sender     see cacheKeyAt       the key is known
//	only a reply subject      its reply suffix     the content is the same too; see delivery
//	neither                   none                 never
//
// The reply suffix is the end of the reply subject. Package bus may derive an ID from it for requests that have none.
// So an ID counts as chosen by the sender only if it differs from the derived one.

// source identifies a message by its reply subject. The zero value stands for a message without one.
type source struct {
	name string // the reply suffix
	id   []byte // the ID that is derived from name; nil if no request has an ID to compare with it
}

// sourceOf returns the source of reqs.
func sourceOf(replySuffix string, reqs []events.Request) source {
	if !haveIDs(reqs) {
		return source{name: replySuffix}
	}
	return source{replySuffix, events.ReplyID(replySuffix)}
}

func haveIDs(reqs []events.Request) bool {
	for i := range reqs {
		if len(reqs[i].ID) > 0 {
			return true
		}
	}
	return false
}

// identifies reports whether only the reply subject identifies reqs: there is one, and no request has an ID other than
// the one that is derived from it.
func (s source) identifies(reqs []events.Request) bool {
	for i := range reqs {
		if id := reqs[i].ID; len(id) > 0 && !bytes.Equal(id, s.id) {
			return false
		}
	}
	return s.name != ""
}

// delivery describes one arrival of a message of writes.
//
// An ID that the sender has chosen identifies a write. A reply subject does not, because a program may use the same one
// for all its requests. A write without an ID is therefore a duplicate only if it has the same content as the last one
// with that reply subject, and there is evidence that the sender did not mean to write twice.
type delivery struct {
	isResend bool   // it is marked as a resend
	sum      uint64 // hash of the content; 0 if the sender has given an ID
	// unique is set if the message names a map, as those of the client library and the nodes do. These senders never
	// reuse a reply subject.
	unique bool
}

var dedupSeed = maphash.MakeSeed()

// deliveryOf describes the arrival of reqs. The hash leaves out the fields that a resend changes.
func (s source) deliveryOf(op events.Op, reqs []events.Request) delivery {
	d := delivery{isResend: reqs[0].Sent != 0, unique: reqs[0].Map != events.MapID{}}
	if !s.identifies(reqs) {
		return d
	}

	// Each request's hash includes that of the one before. The lowest bit is set because 0 stands for no hash.
	type content struct {
		previous, key, value, other, op, update, condition uint64
		before                                             events.Version
		expires                                            int64
	}
	for i := range reqs {
		r := &reqs[i]
		d.sum = 1 | maphash.Comparable(dedupSeed, content{d.sum, maphash.Bytes(dedupSeed, r.Key),
			maphash.Bytes(dedupSeed, r.Value), maphash.Bytes(dedupSeed, r.Other), maphash.String(dedupSeed, string(op)),
			maphash.String(dedupSeed, string(r.Update)), maphash.String(dedupSeed, string(r.If)), r.Before, r.Expires})
	}
	return d
}

// repeats reports whether d is a duplicate of the write whose outcome is known under the same ID or reply subject.
func (d delivery) repeats(known *outcome) bool {
	notMeantTwice := d.isResend || d.unique
	switch {
	case d.sum == 0:
		// The sender has chosen the ID, so that identifies the write.
		return true
	case known.sum == 0:
		// The content cannot be compared, because the node's previous process saved this outcome without its hash.
		return notMeantTwice
	case d.sum != known.sum:
		return false
	}

	// An original is not marked as a resend, but it is a duplicate if its resend has overtaken it.
	return notMeantTwice || known.overtook
}

// cacheKeyOf returns the cache key of writes that share an ID, or "" if they have none. alike is false if their IDs
// differ.
func cacheKeyOf(reqs []events.Request) (id string, alike bool) {
	first := &reqs[0]
	for i := range reqs {
		if !bytes.Equal(reqs[i].ID, first.ID) {
			return "", false
		}
	}
	if len(first.ID) == 0 {
		return "", true
	}
	return cacheKeyAt(first, len(reqs)-1), true
}

// cacheKeyAt returns the cache key of request i of a message, or of a whole message whose last index is i.
//
// A client reuses the ID when it retries under a newer map, or after it has checked the earlier owners (AlsoAsked).
// Those retries must be executed, so the key includes the map's epoch and AlsoAsked.
func cacheKeyAt(r *events.Request, i int) string {
	name := string(r.ID) + "." + strconv.Itoa(i) + "." + strconv.FormatUint(r.Map.Epoch, 10)
	if r.AlsoAsked {
		name += "."
	}
	return name
}
