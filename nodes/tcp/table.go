package tcp

import "dht/nodes/access"

func connectionCommands() []command {
	return []command{
		{name: "AUTH", arity: -2, barrier: true, reply: replyAuth, preAuth: true, since: "1.0.0",
			help: "[username] password\nLog in."},
		{name: "ECHO", arity: 2, reply: replyEcho, since: "1.0.0",
			help: "message\nReturn the message."},
		{name: "HELLO", arity: -1, barrier: true, reply: replyHello, preAuth: true, since: "6.0.0",
			help: "[protover [AUTH username password] [SETNAME clientname]]\nChoose RESP2 or RESP3, and log in."},
		{name: "PING", arity: -1, reply: replyPing, since: "1.0.0",
			help: "[message]\nAnswer PONG, or the message."},
		{name: "QUIT", arity: -1, barrier: true, quiet: true, reply: replyQuit, inMulti: true, preAuth: true, since: "1.0.0",
			help: "\nClose the connection."},
		{name: "RESET", arity: 1, barrier: true, begin: beginReset, reply: replyReset, inMulti: true, preAuth: true,
			since: "6.2.0",
			help:  "\nMake the connection as if it were new."},
		{name: "SELECT", arity: 2, begin: beginSelect, reply: replyOK, since: "1.0.0",
			help: "index\nSelect a database: there is only 0."},
	}
}

func multiCommands() []command {
	return []command{
		{name: "DISCARD", arity: 1, barrier: true, reply: replyDiscard, inMulti: true, since: "2.0.0",
			help: "\nForget the commands since MULTI."},
		{name: "EXEC", arity: -1, barrier: true, reply: replyExec, inMulti: true, since: "1.2.0",
			help: "\nExecute the commands since MULTI; at one copy atomically for each owner."},
		{name: "MULTI", arity: 1, barrier: true, reply: replyMulti, inMulti: true, since: "1.2.0",
			help: "\nKeep the commands that follow until EXEC."},
		{name: "UNWATCH", arity: 1, barrier: true, reply: replyUnwatch, since: "2.2.0",
			help: "\nLet EXEC do its work whatever has changed."},
		{name: "WATCH", arity: -2, barrier: true, reply: replyWatch, inMulti: true, keys: allKeys, since: "2.2.0",
			help: "key [key ...]\nLet EXEC do nothing if one of the keys has changed by then."},
	}
}

func serverCommands() []command {
	return []command{
		{name: "INFO", arity: -1, barrier: true, reply: replyInfo, since: "1.0.0",
			help: "[section ...]\nReturn what there is to know of the node."},
		{name: "MONITOR", arity: 1, barrier: true, quiet: true, reply: replyMonitor, role: access.Admin, since: "1.0.0",
			help: "\nShow every command that the node is sent."},
		{name: "TIME", arity: 1, reply: replyTime, since: "2.6.0",
			help: "\nReturn the node's time in seconds and microseconds."},
	}
}

func stringCommands() []command {
	return []command{
		{name: "APPEND", arity: 3, begin: beginAppend, reply: replyAppend, write: true, keys: oneKey, since: "2.0.0",
			help: "key value\nAdd to the end of a value."},
		{name: "DECR", arity: 2, begin: beginIncr, reply: replySum, write: true, keys: oneKey, since: "1.0.0",
			help: "key\nTake one from a number."},
		{name: "DECRBY", arity: 3, begin: beginIncr, reply: replySum, write: true, keys: oneKey, since: "1.0.0",
			help: "key decrement\nTake from a number."},
		{name: "GET", arity: 2, begin: get, reply: replyValue, keys: oneKey, since: "1.0.0",
			help: "key\nReturn the value of a key."},
		{name: "GETDEL", arity: 2, begin: beginGetDel, reply: replyOld, write: true, keys: oneKey, since: "6.2.0",
			help: "key\nDelete a key, and return its value."},
		{name: "GETEX", arity: -2, begin: beginGetEx, reply: replyGetEx, write: true, keys: oneKey, since: "6.2.0",
			help: "key [EX seconds|PX milliseconds|EXAT unix-time-seconds|PXAT unix-time-milliseconds|PERSIST]\n" +
				"Return a value, and set when it expires."},
		{name: "GETRANGE", arity: 4, begin: beginRange, reply: replyRange, keys: oneKey, since: "2.4.0",
			help: "key start end\nReturn a part of a value."},
		{name: "GETSET", arity: 3, begin: beginGetSet, reply: replyOld, write: true, keys: oneKey, since: "1.0.0",
			help: "key value\nStore a value, and return the one before."},
		{name: "INCR", arity: 2, begin: beginIncr, reply: replySum, write: true, keys: oneKey, since: "1.0.0",
			help: "key\nAdd one to a number."},
		{name: "INCRBY", arity: 3, begin: beginIncr, reply: replySum, write: true, keys: oneKey, since: "1.0.0",
			help: "key increment\nAdd to a number."},
		{name: "INCRBYFLOAT", arity: 3, barrier: true, reply: replyIncrByFloat, write: true, keys: oneKey, since: "2.6.0",
			help: "key increment\nAdd to a number with a fraction."},
		{name: "LCS", arity: -3, begin: beginLCS, reply: replyLCS, keys: twoKeys, since: "7.0.0",
			help: "key1 key2 [LEN] [IDX] [MINMATCHLEN len] [WITHMATCHLEN]\n" +
				"Return the longest row of bytes that two values have in common."},
		{name: "MGET", arity: -2, begin: get, reply: replyValues, keys: allKeys, since: "1.0.0",
			help: "key [key ...]\nReturn the values of keys."},
		{name: "MSET", arity: -3, begin: beginMSet, reply: replyStored, write: true, keys: pairKeys, since: "1.0.1",
			help: "key value [key value ...]\nStore several values."},
		{name: "MSETNX", arity: -3, barrier: true, reply: inOneStep(replyMSetNX), write: true, keys: pairKeys,
			since: "1.0.1",
			help:  "key value [key value ...]\nStore several values, or none where one of the keys exists."},
		{name: "PSETEX", arity: 4, begin: beginSetEx, reply: replyStored, write: true, keys: oneKey, since: "2.6.0",
			help: "key milliseconds value\nStore a value that expires."},
		{name: "SET", arity: -3, begin: beginSet, reply: replySet, write: true, keys: oneKey, since: "1.0.0",
			help: "key value [NX|XX] [GET] [EX seconds|PX milliseconds|EXAT unix-time-seconds|" +
				"PXAT unix-time-milliseconds|KEEPTTL]\n" +
				"Store a value."},
		{name: "SETEX", arity: 4, begin: beginSetEx, reply: replyStored, write: true, keys: oneKey, since: "2.0.0",
			help: "key seconds value\nStore a value that expires."},
		{name: "SETNX", arity: 3, begin: beginSetNX, reply: replyDone, write: true, keys: oneKey, since: "1.0.0",
			help: "key value\nStore a value unless the key exists."},
		{name: "SETRANGE", arity: 4, barrier: true, reply: replySetRange, write: true, keys: oneKey, since: "2.2.0",
			help: "key offset value\nOverwrite a part of a value."},
		{name: "STRLEN", arity: 2, begin: head, reply: replyLength, keys: oneKey, since: "2.2.0",
			help: "key\nReturn how many bytes a value has."},
		{name: "SUBSTR", arity: 4, begin: beginRange, reply: replyRange, keys: oneKey, since: "1.0.0",
			help: "key start end\nReturn a part of a value: GETRANGE by its old name."},
	}
}

func keyCommands() []command {
	return []command{
		{name: "COPY", arity: -3, barrier: true, reply: replyCopy, write: true, keys: twoKeys, since: "6.2.0",
			help: "source destination [DB destination-db] [REPLACE]\nStore the value of a key under another one, too."},
		{name: "DEL", arity: -2, begin: beginDelete, reply: replyDeleted, write: true, keys: allKeys, since: "1.0.0",
			help: "key [key ...]\nDelete keys."},
		{name: "EXISTS", arity: -2, begin: head, reply: replyExists, keys: allKeys, since: "1.0.0",
			help: "key [key ...]\nCount which of the keys exist."},
		{name: "KEYS", arity: 2, barrier: true, reply: replyKeys, since: "1.0.0",
			help: "pattern\nReturn all keys that match a pattern."},
		{name: "RANDOMKEY", arity: 1, barrier: true, reply: replyRandomKey, since: "1.0.0",
			help: "\nReturn any key."},
		{name: "RENAME", arity: 3, begin: beginRename, reply: replyRename, write: true, keys: twoKeys, since: "1.0.0",
			help: "key newkey\nGive a value another key; at one copy it must have the same owner."},
		{name: "RENAMENX", arity: 3, barrier: true, reply: inOneStep(replyRenameNX), write: true, keys: twoKeys,
			since: "1.0.0",
			help:  "key newkey\nGive a value another key, unless that exists."},
		{name: "SCAN", arity: -2, barrier: true, reply: replyScan, since: "2.8.0",
			help: "cursor [MATCH pattern] [COUNT count] [TYPE type]\nReturn keys page by page."},
		{name: "TOUCH", arity: -2, begin: head, reply: replyExists, keys: allKeys, since: "3.2.1",
			help: "key [key ...]\nCount which of the keys exist."},
		{name: "TYPE", arity: 2, begin: head, reply: replyType, keys: oneKey, since: "1.0.0",
			help: "key\nReturn string where the key exists."},
		{name: "UNLINK", arity: -2, begin: beginDelete, reply: replyDeleted, write: true, keys: allKeys, since: "4.0.0",
			help: "key [key ...]\nDelete keys."},
	}
}

func expiryCommands() []command {
	return []command{
		{name: "EXPIRE", arity: -3, begin: beginExpire, reply: replyDone, write: true, keys: oneKey, since: "1.0.0",
			help: "key seconds [NX|XX|GT|LT]\nSet in how many seconds a key expires."},
		{name: "EXPIREAT", arity: -3, begin: beginExpire, reply: replyDone, write: true, keys: oneKey, since: "1.2.0",
			help: "key unix-time-seconds [NX|XX|GT|LT]\nSet when a key expires, in seconds since 1970."},
		{name: "EXPIRETIME", arity: 2, begin: head, reply: replyTTL, keys: oneKey, since: "7.0.0",
			help: "key\nReturn when a key expires, in seconds since 1970."},
		{name: "PERSIST", arity: 2, begin: beginPersist, reply: replyDone, write: true, keys: oneKey, since: "2.2.0",
			help: "key\nLet a key never expire."},
		{name: "PEXPIRE", arity: -3, begin: beginExpire, reply: replyDone, write: true, keys: oneKey, since: "2.6.0",
			help: "key milliseconds [NX|XX|GT|LT]\nSet in how many milliseconds a key expires."},
		{name: "PEXPIREAT", arity: -3, begin: beginExpire, reply: replyDone, write: true, keys: oneKey, since: "2.6.0",
			help: "key unix-time-milliseconds [NX|XX|GT|LT]\nSet when a key expires, in milliseconds since 1970."},
		{name: "PEXPIRETIME", arity: 2, begin: head, reply: replyTTL, keys: oneKey, since: "7.0.0",
			help: "key\nReturn when a key expires, in milliseconds since 1970."},
		{name: "PTTL", arity: 2, begin: head, reply: replyTTL, keys: oneKey, since: "2.6.0",
			help: "key\nReturn in how many milliseconds a key expires."},
		{name: "TTL", arity: 2, begin: head, reply: replyTTL, keys: oneKey, since: "1.0.0",
			help: "key\nReturn in how many seconds a key expires."},
	}
}

func databaseCommands() []command {
	return []command{
		{name: "DBSIZE", arity: 1, barrier: true, reply: replySize, since: "1.0.0",
			help: "\nCount the keys."},
		{name: "FLUSHALL", arity: -1, barrier: true, reply: replyFlush, write: true, role: access.Admin, since: "1.0.0",
			help: "[ASYNC|SYNC]\nDelete all keys, where the node is allowed to."},
		{name: "FLUSHDB", arity: -1, barrier: true, reply: replyFlush, write: true, role: access.Admin, since: "1.0.0",
			help: "[ASYNC|SYNC]\nDelete all keys, where the node is allowed to."},
	}
}
