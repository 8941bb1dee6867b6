package nodes

import (
	"encoding/json"

	"dht/events"
	"dht/nodes/placement"
)

// InfoQuery is a request for a node's info. Releases up to 0.2.0 ignore its fields and answer in full.
type InfoQuery struct {
	From string         `json:"x-from"`
	Run  events.Version `json:"x-run"` // two processes with the same name verify each other by it
	Map  events.MapID   `json:"x-map"` // a leaf, which receives no heartbeats, learns of a newer map from it
	// Brief lets a node with the same map omit that map, its statistics, and what it knows about third nodes.
	Brief bool `json:"x-brief,omitempty"`
	// Short lets a node of a large cluster answer with only its name and the ID of its map. A new client broadcasts
	// it, and then requests the full info of a few nodes. Releases up to 0.6.0 answer in full.
	Short bool `json:"x-short,omitempty"`

	held *placement.Map // the map called Map; only the sender has it
}

// NewInfoQuery returns a request for the brief info of another node.
func (n *Node) NewInfoQuery() InfoQuery {
	m := n.Map()
	return InfoQuery{From: n.Name, Run: n.id, Map: m.ID(), Brief: true, held: m}
}

// ParseInfoQuery decodes a request for info. The result is zero for a plain one.
func ParseInfoQuery(message []byte) (q InfoQuery) {
	if len(message) < len(`{"x-run":""}`) || json.Unmarshal(message, &q) != nil {
		return InfoQuery{}
	}
	return q
}

// Message returns the encoded query.
func (q InfoQuery) Message() []byte {
	text, _ := json.Marshal(q) // these fields always encode
	return text
}

// DecodeReply decodes the reply to a query from [Node.NewInfoQuery], and restores the map if the reply omits it.
func (q InfoQuery) DecodeReply(reply []byte) (events.Info, error) {
	info, err := events.DecodeInfo(reply)
	if err == nil && len(info.Cluster.Nodes) == 0 && info.Map == q.Map {
		info.Cluster = q.held.Cluster()
	}
	return info, err
}

// maxFullInfos is the size of the largest cluster whose nodes answer [InfoQuery.Short] in full, which saves the client
// a round trip. The sum of their infos grows with the square of that size.
const maxFullInfos = 10

// InfoFor returns the answer to q.
func (n *Node) InfoFor(q InfoQuery) events.Info {
	s := n.current.Load()
	if q.Short && s.Map.Len() > maxFullInfos {
		cluster := events.Cluster{Name: s.Map.Name(), Epoch: s.Map.Epoch(), Copies: s.Map.Copies()}
		return events.Info{Node: n.Name, ID: n.id, Map: s.Map.ID(), Cluster: cluster}
	}
	if !q.Brief || q.Map != s.Map.ID() {
		info := s.Info()
		info.Unaware = n.members.Overlooks(q.From, q.Run)
		return info
	}
	info := s.briefInfo()
	info.Unaware = n.members.Overlooks(q.From, q.Run)
	if q.From == "" { // a client, which has no settings
		info.Superseded = n.Superseded()
	}
	info.Remembers, info.Origins = n.members.HoldingOf(q.From)
	info.HeldBefore = n.members.HeldBefore(q.From, q.Run)
	if !n.members.Up(q.From, n.Clock.Now()) {
		info.Down = []string{q.From}
	}
	return info
}
