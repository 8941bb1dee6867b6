package bus

import (
	"strings"

	"dht/events"
)

// assignIDs gives an ID to each request that has none. Events use the ID to correlate a request across nodes, and
// coordinators use it to deduplicate. With one copy and no observer it skips that cost, and the owner deduplicates by
// the returned name of the message.
func (s *Server) assignIDs(reqs []events.Request, reply string) (name string) {
	name = senderTokens(reply)
	if !s.publisher.watch.on.Load() && s.node.Map().Copies() < 2 {
		return name
	}
	id := events.ReplyID(reply)
	for i := range reqs {
		if len(reqs[i].ID) == 0 {
			reqs[i].ID = id
		}
	}
	return name
}

// senderTokens returns the last two tokens of a reply subject, which the sender chose. See [events.ReplyID].
func senderTokens(reply string) string {
	last := max(0, strings.LastIndexByte(reply, '.'))
	return reply[strings.LastIndexByte(reply[:last], '.')+1:]
}
