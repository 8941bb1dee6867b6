package redistest

import (
	"io"

	"dht/events"
	"dht/nodes/tcp/resp"
)

// RequestNumbered sends one numbered request on a connection that has exchanged hellos, and returns the reply. No
// other request may be in flight. See package mux for the protocol.
func RequestNumbered(conn io.ReadWriter, op events.Op, message []byte) ([]byte, error) {
	var w resp.Writer
	w.Command([]byte("1"), []byte(op), message)
	if _, err := conn.Write(w.Buf); err != nil {
		return nil, err
	}

	in := resp.NewReader(conn, resp.Limits{Args: 64, Bulk: 128 << 20, Command: 128 << 20})
	for {
		numberAndReply, ok, err := in.Next()
		if ok {
			return numberAndReply[len(numberAndReply)-1], nil
		}
		if err == nil {
			err = in.Fill()
		}
		if err != nil {
			return nil, err
		}
	}
}
