package command

import (
	"bytes"
	"fmt"
	"slices"

	"dht/events/collection"
)

// Sets returns the commands of the set group.
func Sets() []Command {
	const kind = collection.Set
	return []Command{
		{Name: "SADD", Arity: -3, Barrier: true, Reply: replySAdd, Write: true, Keys: OneKey, Since: "1.0.0",
			Help: "key member [member ...]\nAdd members to a set."},
		{Name: "SCARD", Arity: 2, Begin: beginGet, Reply: replyLen(kind), Keys: OneKey, Since: "1.0.0",
			Help: "key\nCount the members of a set."},
		{Name: "SDIFF", Arity: -2, Barrier: true, Reply: replyCombined(subtract), Keys: AllKeys, Since: "1.0.0",
			Help: "key [key ...]\nReturn the members that only the first set has."},
		{Name: "SINTER", Arity: -2, Barrier: true, Reply: replyCombined(intersect), Keys: AllKeys, Since: "1.0.0",
			Help: "key [key ...]\nReturn the members that all of the sets have."},
		{Name: "SISMEMBER", Arity: 3, Begin: beginGet, Reply: replyLookup(kind, writePresence), Keys: OneKey,
			Since: "1.0.0", Help: "key member\nReport whether a set has a member."},
		{Name: "SMEMBERS", Arity: 2, Begin: beginGet, Reply: replySMembers, Keys: OneKey, Since: "1.0.0",
			Help: "key\nReturn all members of a set."},
		{Name: "SMISMEMBER", Arity: -3, Begin: beginGet, Reply: replyLookups(kind, writePresence), Keys: OneKey,
			Since: "6.2.0", Help: "key member [member ...]\nReport which of the members a set has."},
		{Name: "SMOVE", Arity: 4, Barrier: true, Reply: replySMove, Write: true, Keys: TwoKeys, Since: "1.0.0",
			Help: "source destination member\nMove a member to another set."},
		{Name: "SPOP", Arity: -2, Barrier: true, Reply: replySPop, Write: true, Keys: OneKey, Since: "1.0.0",
			Help: "key [count]\nRemove random members, and return them."},
		{Name: "SRANDMEMBER", Arity: -2, Begin: beginGet, Reply: replySRandMember, Keys: OneKey, Since: "1.0.0",
			Help: "key [count]\nReturn random members."},
		{Name: "SREM", Arity: -3, Barrier: true, Reply: replyRemove(kind), Write: true, Keys: OneKey, Since: "1.0.0",
			Help: "key member [member ...]\nRemove members from a set."},
		{Name: "SSCAN", Arity: -3, Begin: beginGet, Reply: replyScan(kind), Keys: OneKey, Since: "2.8.0",
			Help: "key cursor [MATCH pattern] [COUNT count]\nReturn all matching members."},
		{Name: "SUNION", Arity: -2, Barrier: true, Reply: replyCombined(unite), Keys: AllKeys, Since: "1.0.0",
			Help: "key [key ...]\nReturn the members that any of the sets has."},
	}
}

// addMembers returns how many of the members are new. Adding no new member is not a write.
func addMembers(set *collection.Collection, members ...[]byte) (added int64) {
	for _, member := range members {
		if !set.Has(member) {
			set.Put(collection.Element{Name: member})
			added++
		}
	}
	return added
}

func replySAdd(env *Env, c *Call) error {
	return env.edit(c, collection.Set, func(set *collection.Collection) error {
		env.Out.Int(addMembers(set, c.Args[2:]...))
		return nil
	})
}

func replySMembers(env *Env, c *Call) error {
	return env.inspect(c, collection.Set, func(set *collection.Collection) error {
		env.Out.Set(set.Len())
		env.streamNames(set.Elements())
		return nil
	})
}

func replySRandMember(env *Env, c *Call) error {
	if len(c.Args) == 2 {
		return env.replyRandomName(c, collection.Set)
	}
	if len(c.Args) > 3 {
		return ErrSyntax
	}

	count, err := parseSampleCount(c.Args[2])
	if err != nil {
		return err
	}

	return env.inspect(c, collection.Set, func(set *collection.Collection) error {
		members := sample(set, count)
		env.Out.Array(len(members))
		env.streamNames(members)
		return nil
	})
}

func replySPop(env *Env, c *Call) error {
	count, err := parsePopCount(c.Args[2:])
	if err != nil {
		return err
	}

	hasCount := len(c.Args) > 2
	return env.edit(c, collection.Set, func(set *collection.Collection) error {
		members := sample(set, count)
		if hasCount {
			env.Out.Set(len(members))
		} else if len(members) == 0 {
			env.Out.Null()
		}
		env.streamNames(members)
		set.Remove(collection.Names(members)...)
		return nil
	})
}

func replySMove(env *Env, c *Call) error {
	keys := c.Args[1:3]
	if env.View() == nil && !env.Txns.CanCommit(keys) {
		return Error("CROSSSLOT Keys in request don't hash to the same slot: " +
			`SMOVE is not available at copies = "every-match"`)
	}

	return env.Executor.Atomically(c, keys, func() error {
		moved, err := env.moveMember(keys[0], keys[1], c.Args[3])
		if err == nil {
			env.Out.Int(int64(moved))
		}
		return err
	})
}

// moveMember returns 1 if the set at from had the member, and otherwise 0.
func (env *Env) moveMember(from, to, member []byte) (moved int, err error) {
	source, err := env.open(from, collection.Set)
	if err != nil || source.Len() == 0 {
		return 0, err
	}

	// Two keys with equal values may share one decoded collection until it changes; see [Codec]. Change the source
	// first, or opening the target might return the same collection.
	moved = source.Remove(member)
	target, err := env.open(to, collection.Set)
	// For a move onto itself nothing is saved, so the removal above has no effect.
	if err != nil || moved == 0 || bytes.Equal(from, to) {
		return moved, err
	}

	addMembers(target.Collection, member)
	if err := env.save(target); err != nil {
		return 0, err
	}
	return moved, env.save(source)
}

// maxCombinedBytes limits the total size of the sets of one SUNION, SINTER or SDIFF.
const maxCombinedBytes = 16 << 20

// replyCombined returns the implementation of a command that starts with its first set, and applies combine to each
// of the others.
func replyCombined(combine func(result, next *collection.Collection)) func(*Env, *Call) error {
	return inTransaction(func(env *Env, c *Call) error {
		defer env.Keyspace.Reset()
		result := collection.New(collection.Set)
		size := 0

		for i, key := range c.Args[1:] {
			// Release the value of the previous set.
			env.Keyspace.Reset()
			next, err := env.open(key, collection.Set)
			if err != nil {
				return err
			}

			size += next.oldSize
			if size > maxCombinedBytes {
				return limitError(fmt.Sprintf("the sets of one command have at most %d MiB together: name fewer keys",
					maxCombinedBytes>>20))
			}

			if i == 0 {
				unite(result, next.Collection)
			} else {
				combine(result, next.Collection)
			}
		}

		env.Out.Set(result.Len())
		env.streamNames(result.Elements())
		return nil
	})
}

func unite(result, next *collection.Collection) {
	for _, member := range next.Elements() {
		addMembers(result, bytes.Clone(member.Name)) // the result outlives the value of next
	}
}

func intersect(result, next *collection.Collection) {
	missing := slices.DeleteFunc(collection.Names(result.Elements()), next.Has)
	result.Remove(missing...)
}

func subtract(result, next *collection.Collection) {
	result.Remove(collection.Names(next.Elements())...)
}
