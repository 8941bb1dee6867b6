package command

// Strings returns the commands of the string group.
func Strings() []Command {
	return []Command{
		{Name: "APPEND", Arity: 3, Begin: beginAppend, Reply: replyLength, Write: true, Keys: OneKey, Since: "2.0.0",
			Help: "key value\nAppend to a value."},
		{Name: "DECR", Arity: 2, Begin: beginIncr, Reply: replySum, Write: true, Keys: OneKey, Since: "1.0.0",
			Help: "key\nDecrement an integer by one."},
		{Name: "DECRBY", Arity: 3, Begin: beginIncr, Reply: replySum, Write: true, Keys: OneKey, Since: "1.0.0",
			Help: "key decrement\nDecrement an integer."},
		{Name: "GET", Arity: 2, Begin: beginGet, Reply: replyValue, Keys: OneKey, Since: "1.0.0",
			Help: "key\nReturn the value of a key."},
		{Name: "GETDEL", Arity: 2, Begin: beginGetDel, Reply: replyOld, Write: true, Keys: OneKey, Since: "6.2.0",
			Help: "key\nDelete a key, and return its value."},
		{Name: "GETEX", Arity: -2, Begin: beginGetEx, Reply: replyGetEx, Write: true, Keys: OneKey, Since: "6.2.0",
			Help: "key [EX seconds|PX milliseconds|EXAT unix-time-seconds|PXAT unix-time-milliseconds|PERSIST]\n" +
				"Return a value, and set its expiry time."},
		{Name: "GETRANGE", Arity: 4, Begin: beginRange, Reply: replyRange, Keys: OneKey, Since: "2.4.0",
			Help: "key start end\nReturn a part of a value."},
		{Name: "GETSET", Arity: 3, Begin: beginGetSet, Reply: replyOld, Write: true, Keys: OneKey, Since: "1.0.0",
			Help: "key value\nStore a value, and return the previous one."},
		{Name: "INCR", Arity: 2, Begin: beginIncr, Reply: replySum, Write: true, Keys: OneKey, Since: "1.0.0",
			Help: "key\nIncrement an integer by one."},
		{Name: "INCRBY", Arity: 3, Begin: beginIncr, Reply: replySum, Write: true, Keys: OneKey, Since: "1.0.0",
			Help: "key increment\nIncrement an integer."},
		{Name: "INCRBYFLOAT", Arity: 3, Barrier: true, Reply: replyIncrByFloat, Write: true, Keys: OneKey,
			Since: "2.6.0", Help: "key increment\nIncrement a floating-point number."},
		{Name: "LCS", Arity: -3, Begin: beginGet, Reply: replyLCS, Keys: TwoKeys, Since: "7.0.0",
			Help: "key1 key2 [LEN] [IDX] [MINMATCHLEN len] [WITHMATCHLEN]\n" +
				"Return the longest common subsequence of two values."},
		{Name: "MGET", Arity: -2, Begin: beginGet, Reply: replyValues, Keys: AllKeys, Since: "1.0.0",
			PerKey: true, Help: "key [key ...]\nReturn the values of keys."},
		{Name: "MSET", Arity: -3, Begin: beginMSet, Reply: replyStored, Write: true, Keys: PairKeys, Since: "1.0.1",
			PerKey: true, Help: "key value [key value ...]\nStore several values."},
		{Name: "MSETNX", Arity: -3, Barrier: true, Reply: inTransaction(replyMSetNX), Write: true, Keys: PairKeys,
			Since: "1.0.1",
			Help:  "key value [key value ...]\nStore several values, unless any of the keys exists."},
		{Name: "PSETEX", Arity: 4, Begin: beginSetEx, Reply: replyStored, Write: true, Keys: OneKey, Since: "2.6.0",
			Help: "key milliseconds value\nStore a value that expires."},
		{Name: "SET", Arity: -3, Begin: beginSet, Reply: replySet, Write: true, Keys: OneKey, Since: "1.0.0",
			Help: "key value [NX|XX] [GET] [EX seconds|PX milliseconds|EXAT unix-time-seconds|" +
				"PXAT unix-time-milliseconds|KEEPTTL]\n" +
				"Store a value."},
		{Name: "SETEX", Arity: 4, Begin: beginSetEx, Reply: replyStored, Write: true, Keys: OneKey, Since: "2.0.0",
			Help: "key seconds value\nStore a value that expires."},
		{Name: "SETNX", Arity: 3, Begin: beginSetNX, Reply: replyApplied, Write: true, Keys: OneKey, Since: "1.0.0",
			Help: "key value\nStore a value unless the key exists."},
		{Name: "SETRANGE", Arity: 4, Barrier: true, Reply: replySetRange, Write: true, Keys: OneKey, Since: "2.2.0",
			Help: "key offset value\nOverwrite a part of a value."},
		{Name: "STRLEN", Arity: 2, Begin: beginHead, Reply: replyLength, Keys: OneKey, Since: "2.2.0",
			Help: "key\nReturn the length of a value in bytes."},
		{Name: "SUBSTR", Arity: 4, Begin: beginRange, Reply: replyRange, Keys: OneKey, Since: "1.0.0",
			Help: "key start end\nReturn a part of a value: GETRANGE by its old name."},
	}
}

// Generic returns the commands for keys of any type, except listings.
func Generic() []Command {
	return []Command{
		{Name: "COPY", Arity: -3, Barrier: true, Reply: inTransaction(replyCopy), Write: true, Keys: TwoKeys,
			Since: "6.2.0",
			Help:  "source destination [DB destination-db] [REPLACE]\nCopy a value to another key."},
		{Name: "DEL", Arity: -2, Begin: beginDelete, Reply: replyDeleted, Write: true, Keys: AllKeys, Since: "1.0.0",
			PerKey: true, Help: "key [key ...]\nDelete keys."},
		{Name: "EXISTS", Arity: -2, Begin: beginHead, Reply: replyExists, Keys: AllKeys, Since: "1.0.0",
			PerKey: true, Help: "key [key ...]\nCount which of the keys exist."},
		{Name: "RENAME", Arity: 3, Begin: beginRename, Reply: replyRename, Write: true, Keys: TwoKeys, Since: "1.0.0",
			Help: "key newkey\nRename a key."},
		{Name: "RENAMENX", Arity: 3, Barrier: true, Reply: inTransaction(replyRenameNX), Write: true, Keys: TwoKeys,
			Since: "1.0.0",
			Help:  "key newkey\nRename a key, unless the new key exists."},
		{Name: "TOUCH", Arity: -2, Begin: beginHead, Reply: replyExists, Keys: AllKeys, Since: "3.2.1",
			PerKey: true, Help: "key [key ...]\nCount which of the keys exist."},
		{Name: "TYPE", Arity: 2, Begin: beginGet, Reply: replyType, Keys: OneKey, Since: "1.0.0",
			Help: "key\nReturn the type of a key: string, hash, set, zset or none."},
		{Name: "UNLINK", Arity: -2, Begin: beginDelete, Reply: replyDeleted, Write: true, Keys: AllKeys, Since: "4.0.0",
			PerKey: true, Help: "key [key ...]\nDelete keys."},
	}
}

// Expiry returns the commands that set and read expiry times.
func Expiry() []Command {
	return []Command{
		{Name: "EXPIRE", Arity: -3, Begin: beginExpire, Reply: replyApplied, Write: true, Keys: OneKey, Since: "1.0.0",
			Help: "key seconds [NX|XX|GT|LT]\nSet a key's TTL in seconds."},
		{Name: "EXPIREAT", Arity: -3, Begin: beginExpire, Reply: replyApplied, Write: true, Keys: OneKey,
			Since: "1.2.0",
			Help:  "key unix-time-seconds [NX|XX|GT|LT]\nSet when a key expires, in seconds since 1970."},
		{Name: "EXPIRETIME", Arity: 2, Begin: beginHead, Reply: replyTTL, Keys: OneKey, Since: "7.0.0",
			Help: "key\nReturn when a key expires, in seconds since 1970."},
		{Name: "PERSIST", Arity: 2, Begin: beginPersist, Reply: replyApplied, Write: true, Keys: OneKey, Since: "2.2.0",
			Help: "key\nRemove a key's expiry time."},
		{Name: "PEXPIRE", Arity: -3, Begin: beginExpire, Reply: replyApplied, Write: true, Keys: OneKey, Since: "2.6.0",
			Help: "key milliseconds [NX|XX|GT|LT]\nSet a key's TTL in milliseconds."},
		{Name: "PEXPIREAT", Arity: -3, Begin: beginExpire, Reply: replyApplied, Write: true, Keys: OneKey,
			Since: "2.6.0",
			Help:  "key unix-time-milliseconds [NX|XX|GT|LT]\nSet when a key expires, in milliseconds since 1970."},
		{Name: "PEXPIRETIME", Arity: 2, Begin: beginHead, Reply: replyTTL, Keys: OneKey, Since: "7.0.0",
			Help: "key\nReturn when a key expires, in milliseconds since 1970."},
		{Name: "PTTL", Arity: 2, Begin: beginHead, Reply: replyTTL, Keys: OneKey, Since: "2.6.0",
			Help: "key\nReturn a key's TTL in milliseconds."},
		{Name: "TTL", Arity: 2, Begin: beginHead, Reply: replyTTL, Keys: OneKey, Since: "1.0.0",
			Help: "key\nReturn a key's TTL in seconds."},
	}
}

// Bitmaps returns the commands of the bitmap group.
func Bitmaps() []Command {
	return []Command{
		{Name: "BITCOUNT", Arity: -2, Begin: beginGet, Reply: replyBitCount, Keys: OneKey, Since: "2.6.0",
			Help: "key [start end [BYTE|BIT]]\nCount the bits that are set."},
		{Name: "BITFIELD", Arity: -2, Barrier: true, Reply: replyBitField, Write: true, Keys: OneKey, Since: "3.2.0",
			Help: "key [GET encoding offset|[OVERFLOW WRAP|SAT|FAIL] SET encoding offset value|" +
				"INCRBY encoding offset increment ...]\n" +
				"Read and write numbers of any size in a value."},
		{Name: "BITFIELD_RO", Arity: -2, Barrier: true, Reply: replyBitField, Keys: OneKey, Since: "6.0.0",
			Help: "key [GET encoding offset ...]\nRead numbers of any size in a value."},
		{Name: "BITOP", Arity: -4, Barrier: true, Reply: replyBitOp, Write: true, Keys: RestKeys, Since: "2.6.0",
			Help: "operation destkey key [key ...]\nStore the bitwise AND, OR, XOR or NOT of values."},
		{Name: "BITPOS", Arity: -3, Begin: beginGet, Reply: replyBitPos, Keys: OneKey, Since: "2.8.7",
			Help: "key bit [start [end [BYTE|BIT]]]\nReturn the position of the first set or clear bit."},
		{Name: "GETBIT", Arity: 3, Begin: beginGetBit, Reply: replyGetBit, Keys: OneKey, Since: "2.2.0",
			Help: "key offset\nReturn one bit of a value."},
		{Name: "SETBIT", Arity: 4, Barrier: true, Reply: replySetBit, Write: true, Keys: OneKey, Since: "2.2.0",
			Help: "key offset value\nChange one bit of a value, and return what it was."},
	}
}

// Object returns the subcommands of OBJECT.
func Object() []Command {
	return []Command{
		{Name: "ENCODING", Arity: 3, Begin: beginGet, Reply: replyEncoding, Keys: SubKey, Since: "2.2.3",
			Help: "key\nReturn a Redis encoding that fits the value: int, embstr, raw, listpack or hashtable."},
		{Name: "FREQ", Arity: 3, Begin: beginHead, Reply: replyFreq, Keys: SubKey, Since: "4.0.0",
			Help: "key\nNot supported: access frequency is not tracked."},
		{Name: "IDLETIME", Arity: 3, Begin: beginHead, Reply: replyIdleTime, Keys: SubKey, Since: "2.2.3",
			Help: "key\nNot supported: idle time is not tracked."},
		{Name: "REFCOUNT", Arity: 3, Begin: beginHead, Reply: replyRefCount, Keys: SubKey, Since: "2.2.3",
			Help: "key\nReturn 1."},
	}
}

// Memory returns the subcommands of MEMORY.
func Memory() []Command {
	return []Command{
		{Name: "USAGE", Arity: -3, Begin: beginHead, Reply: replyUsage, Keys: SubKey, Since: "4.0.0",
			Help: "key [SAMPLES count]\nReturn about how many bytes of memory a key and its value take."},
	}
}
