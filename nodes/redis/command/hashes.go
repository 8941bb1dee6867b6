package command

import (
	"errors"
	"slices"
	"strconv"

	"dht/events/collection"
	"dht/nodes/tcp/resp"
)

// Hashes returns the commands of the hash group.
func Hashes() []Command {
	const kind = collection.Hash
	return []Command{
		{Name: "HDEL", Arity: -3, Barrier: true, Reply: replyRemove(kind), Write: true, Keys: OneKey, Since: "2.0.0",
			Help: "key field [field ...]\nRemove fields from a hash."},
		{Name: "HEXISTS", Arity: 3, Begin: beginGet, Reply: replyLookup(kind, writePresence), Keys: OneKey,
			Since: "2.0.0", Help: "key field\nReport whether a hash has a field."},
		{Name: "HGET", Arity: 3, Begin: beginGet, Reply: replyLookup(kind, writeFieldValue), Keys: OneKey,
			Since: "2.0.0", Help: "key field\nReturn the value of a field."},
		{Name: "HGETALL", Arity: 2, Begin: beginGet, Reply: replyHGetAll, Keys: OneKey, Since: "2.0.0",
			Help: "key\nReturn all fields with their values."},
		{Name: "HINCRBY", Arity: 4, Barrier: true, Reply: replyHIncrBy, Write: true, Keys: OneKey, Since: "2.0.0",
			Help: "key field increment\nIncrement the integer in a field."},
		{Name: "HINCRBYFLOAT", Arity: 4, Barrier: true, Reply: replyHIncrByFloat, Write: true, Keys: OneKey,
			Since: "2.6.0", Help: "key field increment\nIncrement the floating-point number in a field."},
		{Name: "HKEYS", Arity: 2, Begin: beginGet, Reply: replyHKeys, Keys: OneKey, Since: "2.0.0",
			Help: "key\nReturn the names of all fields."},
		{Name: "HLEN", Arity: 2, Begin: beginGet, Reply: replyLen(kind), Keys: OneKey, Since: "2.0.0",
			Help: "key\nCount the fields of a hash."},
		{Name: "HMGET", Arity: -3, Begin: beginGet, Reply: replyLookups(kind, writeFieldValue), Keys: OneKey,
			Since: "2.0.0", Help: "key field [field ...]\nReturn the values of fields."},
		{Name: "HMSET", Arity: -4, Barrier: true, Reply: replyHSet, Write: true, Keys: OneKey, Since: "2.0.0",
			Help: "key field value [field value ...]\nStore fields."},
		{Name: "HRANDFIELD", Arity: -2, Begin: beginGet, Reply: replyHRandField, Keys: OneKey, Since: "6.2.0",
			Help: "key [count [WITHVALUES]]\nReturn random fields."},
		{Name: "HSCAN", Arity: -3, Begin: beginGet, Reply: replyScan(kind), Keys: OneKey, Since: "2.8.0",
			Help: "key cursor [MATCH pattern] [COUNT count]\nReturn all matching fields with their values."},
		{Name: "HSET", Arity: -4, Barrier: true, Reply: replyHSet, Write: true, Keys: OneKey, Since: "2.0.0",
			Help: "key field value [field value ...]\nStore fields, and count the new ones."},
		{Name: "HSETNX", Arity: 4, Barrier: true, Reply: replyHSetNX, Write: true, Keys: OneKey, Since: "2.0.0",
			Help: "key field value\nStore a field unless it exists."},
		{Name: "HSTRLEN", Arity: 3, Begin: beginGet, Reply: replyLookup(kind, writeFieldLength), Keys: OneKey,
			Since: "3.2.0", Help: "key field\nReturn the length of a field's value in bytes."},
		{Name: "HVALS", Arity: 2, Begin: beginGet, Reply: replyHVals, Keys: OneKey, Since: "2.0.0",
			Help: "key\nReturn the values of all fields."},
	}
}

func writeFieldValue(env *Env, field collection.Element, found bool) {
	if found {
		env.stream(field.Value)
	} else {
		env.Out.Null()
	}
}

func writeFieldLength(env *Env, field collection.Element, _ bool) {
	env.Out.Int(int64(len(field.Value)))
}

func replyHGetAll(env *Env, c *Call) error {
	return env.inspect(c, collection.Hash, func(hash *collection.Collection) error {
		env.Out.Map(hash.Len())
		for _, field := range hash.Elements() {
			env.stream(field.Name)
			env.stream(field.Value)
		}
		return nil
	})
}

func replyHKeys(env *Env, c *Call) error {
	return env.inspect(c, collection.Hash, func(hash *collection.Collection) error {
		env.Out.Array(hash.Len())
		env.streamNames(hash.Elements())
		return nil
	})
}

func replyHVals(env *Env, c *Call) error {
	return env.inspect(c, collection.Hash, func(hash *collection.Collection) error {
		env.Out.Array(hash.Len())
		for _, field := range hash.Elements() {
			env.stream(field.Value)
		}
		return nil
	})
}

func replyHRandField(env *Env, c *Call) error {
	if len(c.Args) == 2 {
		return env.replyRandomName(c, collection.Hash)
	}

	count, err := parseSampleCount(c.Args[2])
	if err != nil {
		return err
	}
	withValues := len(c.Args) == 4 && resp.Is(c.Args[3], "WITHVALUES")
	if len(c.Args) > 3 && !withValues {
		return ErrSyntax
	}

	return env.inspect(c, collection.Hash, func(hash *collection.Collection) error {
		fields := sample(hash, count)
		if !withValues {
			env.Out.Array(len(fields))
			env.streamNames(fields)
			return nil
		}

		env.beginPairs(len(fields))
		for _, field := range fields {
			env.beginPair()
			env.stream(field.Name)
			env.stream(field.Value)
		}
		return nil
	})
}

// replyHSet implements HSET and HMSET.
func replyHSet(env *Env, c *Call) error {
	if len(c.Args)%2 != 0 {
		return WrongArity(c.Command.Name)
	}
	return env.edit(c, collection.Hash, func(hash *collection.Collection) error {
		before := hash.Len()
		for pair := range slices.Chunk(c.Args[2:], 2) {
			hash.Put(collection.Element{Name: pair[0], Value: pair[1]})
		}
		if c.Command.Name == "HMSET" {
			env.Out.Simple("OK")
		} else {
			env.Out.Int(int64(hash.Len() - before))
		}
		return nil
	})
}

func replyHSetNX(env *Env, c *Call) error {
	return env.edit(c, collection.Hash, func(hash *collection.Collection) error {
		if hash.Has(c.Args[2]) {
			env.Out.Int(0)
			return nil
		}
		hash.Put(collection.Element{Name: c.Args[2], Value: c.Args[3]})
		env.Out.Int(1)
		return nil
	})
}

// counterValue returns the value of a field, or "0" if the field is absent. For an empty value it returns an empty
// slice and not nil: [addFloat] would take nil for 0, but an empty value is not a number.
func counterValue(hash *collection.Collection, name []byte) []byte {
	if field, found := hash.Get(name); found {
		return append([]byte{}, field.Value...)
	}
	return []byte("0")
}

func replyHIncrBy(env *Env, c *Call) error {
	by, err := ParseInt(c.Args[3])
	if err != nil {
		return err
	}

	return env.edit(c, collection.Hash, func(hash *collection.Collection) error {
		current, err := ParseInt(counterValue(hash, c.Args[2]))
		if err != nil {
			return Error("ERR hash value is not an integer")
		}
		sum := current + by
		// The sum has wrapped around if it has not moved in the direction of by.
		if (sum > current) != (by > 0) {
			return Error("ERR increment or decrement would overflow")
		}
		hash.Put(collection.Element{Name: c.Args[2], Value: strconv.AppendInt(nil, sum, 10)})
		env.Out.Int(sum)
		return nil
	})
}

func replyHIncrByFloat(env *Env, c *Call) error {
	by, err := parseFloat(c.Args[3])
	if err != nil {
		return err
	}
	if by.IsInf() {
		return Error("ERR value is NaN or Infinity")
	}

	return env.edit(c, collection.Hash, func(hash *collection.Collection) error {
		sum, err := addFloat(counterValue(hash, c.Args[2]), by)
		if errors.Is(err, errNotFloat) {
			return Error("ERR hash value is not a float")
		}
		if err != nil {
			return err
		}
		hash.Put(collection.Element{Name: c.Args[2], Value: sum})
		env.Out.Bulk(sum)
		return nil
	})
}
