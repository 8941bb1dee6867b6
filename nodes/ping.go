package nodes

import "dht/events"

const pingKey = "ping"

// Ping is a get by which one node finds out whether another one answers. Nodes of every version answer it at once.
func Ping() events.Request { return events.Request{Key: []byte(pingKey), Head: true, Brief: true} }

func isPing(r *events.Request) bool { return r.Head && r.Brief && string(r.Key) == pingKey }

func hasPing(gets []events.Request) bool {
	for i := range gets {
		if isPing(&gets[i]) {
			return true
		}
	}
	return false
}

// withoutPings copies the gets that are no [Ping], and their answers.
func withoutPings(gets []events.Request, answers []events.Answer) (left []events.Request, theirs []events.Answer) {
	for i := range gets {
		if !isPing(&gets[i]) {
			left, theirs = append(left, gets[i]), append(theirs, answers[i])
		}
	}
	return left, theirs
}
