package redis

import (
	"dht/nodes/access"
	"dht/nodes/redis/command"
)

func connectionCommands() []handler {
	return []handler{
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

func multiCommands() []handler {
	return []handler{
		{name: "DISCARD", arity: 1, barrier: true, reply: replyDiscard, inMulti: true, since: "2.0.0",
			help: "\nForget the commands since MULTI."},
		{name: "EXEC", arity: -1, barrier: true, reply: replyExec, inMulti: true, since: "1.2.0",
			help: "\nExecute the commands since MULTI; at one copy atomically for each owner."},
		{name: "MULTI", arity: 1, barrier: true, reply: replyMulti, inMulti: true, since: "1.2.0",
			help: "\nKeep the commands that follow until EXEC."},
		{name: "UNWATCH", arity: 1, barrier: true, reply: replyUnwatch, since: "2.2.0",
			help: "\nLet EXEC do its work whatever has changed."},
		{name: "WATCH", arity: -2, barrier: true, reply: replyWatch, inMulti: true, keys: command.AllKeys, since: "2.2.0",
			help: "key [key ...]\nLet EXEC do nothing if one of the keys has changed by then."},
	}
}

func serverCommands() []handler {
	return []handler{
		{name: "INFO", arity: -1, barrier: true, reply: replyInfo, since: "1.0.0",
			help: "[section ...]\nReturn what there is to know of the node."},
		{name: "MONITOR", arity: 1, barrier: true, quiet: true, reply: replyMonitor, role: access.Admin, since: "1.0.0",
			help: "\nShow every command that the node is sent."},
		{name: "TIME", arity: 1, reply: replyTime, since: "2.6.0",
			help: "\nReturn the node's time in seconds and microseconds."},
	}
}

func databaseCommands() []handler {
	return []handler{
		{name: "DBSIZE", arity: 1, barrier: true, reply: replySize, since: "1.0.0",
			help: "\nCount the keys."},
		{name: "FLUSHALL", arity: -1, barrier: true, reply: replyFlush, write: true, role: access.Admin, since: "1.0.0",
			help: "[ASYNC|SYNC]\nDelete all keys, where the node is allowed to."},
		{name: "FLUSHDB", arity: -1, barrier: true, reply: replyFlush, write: true, role: access.Admin, since: "1.0.0",
			help: "[ASYNC|SYNC]\nDelete all keys, where the node is allowed to."},
	}
}

func listingCommands() []handler {
	return []handler{
		{name: "KEYS", arity: 2, barrier: true, reply: replyKeys, since: "1.0.0",
			help: "pattern\nReturn all keys that match a pattern."},
		{name: "RANDOMKEY", arity: 1, barrier: true, reply: replyRandomKey, since: "1.0.0",
			help: "\nReturn any key."},
		{name: "SCAN", arity: -2, barrier: true, reply: replyScan, since: "2.8.0",
			help: "cursor [MATCH pattern] [COUNT count] [TYPE type]\nReturn keys page by page."},
	}
}
