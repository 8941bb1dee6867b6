package nodes

import "dht/events"

const pingKey = "ping"

// Ping is a get by which one node finds out whether another one answers. Nodes of every version answer it at once.
func Ping() events.Request { return events.Request{Key: []byte(pingKey), Head: true, Brief: true} }

// IsPing reports whether a get is a [Ping], and so no client's request.
func IsPing(r *events.Request) bool { return r.Head && r.Brief && string(r.Key) == pingKey }
