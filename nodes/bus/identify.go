package bus

import (
	"strings"

	"dht/events"
)

// assignIDs gives requests the id by which events of all nodes name them, where
// their sender gave none, and by which a coordinator runs none twice. Where keys have
// one copy that costs nothing while nobody watches: then the owner knows a message whose requests have no ids of
// their own by its name, which is returned.
func (s *Server) assignIDs(reqs []events.Request, reply string) (name string) {
	name = senderTokens(reply)
	for i := range reqs {
		if len(reqs[i].ID) > 0 {
			name = ""
		}
	}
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

// senderTokens are the last two of a reply subject, which are the sender's own: see [events.ReplyID].
func senderTokens(reply string) string {
	last := max(0, strings.LastIndexByte(reply, '.'))
	return reply[strings.LastIndexByte(reply[:last], '.')+1:]
}
