package mux

import (
	"encoding/json"
	"fmt"
	"io"

	"github.com/google/uuid"

	"dht/events"
	"dht/nodes/tcp/resp"
)

// Hello is what both sides of a connection say before the first request: who they are, and
// whom they mean. Whatever else listens on a dead node's port does not know how to answer it.
type Hello struct {
	Cluster string         `json:"cluster"`
	Node    string         `json:"node"` // empty: a client
	To      string         `json:"to"`
	Map     events.MapID   `json:"map"`
	Run     events.Version `json:"run"`           // of the node's process
	Addr    string         `json:"tcp,omitempty"` // where others reach the node
	// Asked is made up by who begins, and said again: an answer that somebody has recorded is none.
	Asked string `json:"asked"`
	// Numbered asks for numbered requests on this connection. Who answers without it does not know them.
	Numbered bool `json:"numbered,omitempty"`
}

// Greet says h to who is at the other end of a connection that nobody uses yet, and returns what the node
// answers. Anybody but the node that h means is [events.ErrConfig].
func (h Hello) Greet(conn io.ReadWriter) (answer Hello, err error) {
	h.Asked = uuid.NewString()
	message, err := json.Marshal(h)
	if err != nil {
		return answer, fmt.Errorf("write a hello: %w", err)
	}
	reply, err := resp.Once(conn, []byte("DHT"), []byte("HELLO"), message)
	if err != nil {
		return answer, err
	}
	if reply.Kind != '$' || json.Unmarshal(reply.Text, &answer) != nil {
		return answer, fmt.Errorf("%w: the server is not a dht node, it replied %.100q", events.ErrConfig, reply.Text)
	}
	return answer, h.judge(answer)
}

// judge says why the answer to h is not that of the node that was meant.
func (h Hello) judge(answer Hello) error {
	switch {
	case answer.Node != h.To || answer.Cluster != h.Cluster:
		return fmt.Errorf("%w: it is node %q of cluster %q, not %q of %q",
			events.ErrConfig, answer.Node, answer.Cluster, h.To, h.Cluster)
	case answer.Asked != h.Asked || answer.To != h.Node:
		return fmt.Errorf("%w: node %q answered, but not for this hello", events.ErrConfig, h.To)
	case answer.Run == h.Run:
		return fmt.Errorf("%w: it is this node itself", events.ErrConfig)
	}
	return nil
}

// Admits says why whoever said theirs, and holds a connection to h's node, is not served there.
func (h Hello) Admits(theirs Hello) error {
	switch {
	case theirs.Cluster != h.Cluster || theirs.To != h.Node:
		return fmt.Errorf("%w: this is node %q of cluster %q, not %q of %q",
			events.ErrConfig, h.Node, h.Cluster, theirs.To, theirs.Cluster)
	case theirs.Node == h.Node && theirs.Run != h.Run:
		return fmt.Errorf("%w: this node is %q itself, in another process", events.ErrNameTaken, h.Node)
	}
	return nil
}
