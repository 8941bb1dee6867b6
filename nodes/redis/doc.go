// Package redis serves the Redis protocol: it owns a node's TCP listener, and its sessions, pipelines, pub/sub, MULTI,
// scripts and administrative commands.
//
// Every node accepts a request for any key, and forwards it one hop to the owners. The commands that read and write
// keys are in package command, transactions in package txn, and the connections between nodes in package tcp. This
// package does not depend on the bus.
//
// # Commands
//
// A [Server] speaks RESP2 and RESP3 and answers the commands of Redis for
// connections, strings, expiry and keys. They are about the whole cluster, KEYS, SCAN, DBSIZE,
// RANDOMKEY and FLUSHDB too, unless DHT VIEW says otherwise.
// Messages of PUBLISH go by way of [Channels], which the bus is.
// Errors begin with a code in capitals: OWNEROFFLINE, UNKNOWN, REFUSED, … are
// those of [events.Code].
//
// What is not understood changes nothing: unknown words of a command are "ERR syntax
// error", and of several keys none is changed when one is refused. Nor is carried
// out what follows a refused command that gives it its meaning. A SELECT of another database than 0 refuses
// commands about keys until 0 is selected. A value that is too long is passed over
// and refused, and the connection goes on. testdata has what Redis 7.0 answers, and
// TestServer_AnswersAsRedis holds a node to it.
//
// MONITOR shows what clients send to the connected node, as Redis does, and
// what other nodes forward to it: a line for each entry of a message, such as
// "DHT" "put" "KEY" "VALUE". Of an argument 1,024 bytes are shown, of a command
// 64 KiB. A client that reads too slowly hears how many lines it has lost.
//
// # Transactions
//
// EXEC runs the commands since MULTI on copies of the records, which are then written on condition that no key has
// changed; otherwise it runs them again. That is one atomic step for all keys of the same owners, and at several copies
// for any 256 keys. Other transactions are split into several steps. A script, see package lua, is always one step.
//
// # Forwarding
//
//	DHT OP [MESSAGE]              what this node alone answers, never forwarded
//	DHT NODE NAME OP [MESSAGE]    the same of the node called NAME
//	DHT LEVEL one|quorum|all      how many owners commands want from now on, see [events.Level]
//	DHT VIEW node|cluster         whose keys KEYS, SCAN, DBSIZE, RANDOMKEY and FLUSHDB mean from now on
//
// OP is an [events.Op], MESSAGE what the bus carries for it, and so is the
// reply. Clients that want the answer of a certain node send the second; where that node has
// no tcp address, the message goes over the bus.
//
// Nodes keep one connection to each other, and so does the Go library. It begins with DHT HELLO: each of the two
// says its cluster, name, map and run, and repeats what the other made up. Whoever does not answer that as the node
// that is meant does counts as offline, again after each reconnect. From then on each request has a number, and its
// reply comes when it is ready, see package mux. A node asks for what another one answers alone; a client has the node
// bring its request to the end. Nodes of a version before numbers are asked by the first form, and answer in order.
//
// A request carries the time that its sender still waits. Where that is longer than the usual time the node in between
// waits as long, a minute at most.
//
// Who does not hear another node on the bus exchanges beats with it at each of its own, by DHT
// BEAT: see [events.Beat]. An owner that is down is not asked, unless nobody listened there
// a moment ago: that shows again at once, or it is back. One that cannot be reached where the
// cluster file says is tried where it said last that it is.
//
// # Changes of the cluster map
//
// The map may change while a node serves. Connections between nodes stay: each request
// names the map by which it was asked, and who goes by another one refuses it. What was
// refused so is asked again, as soon as both go by the same map, for the usual time at most;
// so clients notice nothing. A node that follows a newer map exchanges beats with all others
// at once, and a new node says with DHT HELLO where it is reached.
//
// # Pipelines
//
// All commands that have arrived on a connection are begun together, one
// message for each node concerned, and answered in their order: the puts of a
// pipeline share the owner's commit, and wait for each other. A command about a
// key that an earlier one of the pipeline changes waits for that one. A node that
// did not answer in time is not waited for again by what arrived together. Two
// writes of one key keep their order.
//
// # Web pages
//
// A page can make a browser send what it likes to any port. A client whose line
// begins with POST or Host: is cut off, as Redis does, and what follows is not
// carried out.
package redis
