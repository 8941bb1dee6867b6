package web

import (
	"fmt"
	"time"

	"dht/client"
	"dht/events"
)

// Operation is the JSON form of a [client.Operation]: the writes that one undo reverts, as groups of similar changes
// (see [Burst]). GET /v1/changes lists the operations that may be mistakes, and a client sends one back to undo it.
// Times are in Unix milliseconds.
type Operation struct {
	Author     events.Author `json:"author,omitempty"`
	Bursts     []Burst       `json:"changes"`
	Count      int           `json:"count"`
	Prefix     []byte        `json:"prefix64,omitempty"`
	Keys       [][]byte      `json:"keys64,omitempty"`
	RestoreTo  int64         `json:"restore_to"`
	End        int64         `json:"end"`
	Superseded bool          `json:"superseded,omitempty"`
	Incomplete string        `json:"incomplete,omitempty"`
}

func encodeOperation(op client.Operation) Operation {
	out := Operation{
		Author:     op.Author,
		Count:      op.Count,
		Prefix:     op.Prefix,
		Keys:       op.Keys,
		RestoreTo:  op.RestoreTo.UnixMilli(),
		End:        op.End.UnixMilli(),
		Superseded: op.Superseded,
		Incomplete: encodeError(op.Incomplete),
	}

	// If the author is a dht command, an undo needs no list of keys: it finds that command's keys in history, by their
	// prefix and author. For such an author, the list is left out if it is incomplete or long.
	const maxKeys = 1000
	if op.Author.Command() != "" && op.Count > min(len(op.Keys), maxKeys) {
		out.Keys = nil
	}

	for _, b := range op.Bursts {
		out.Bursts = append(out.Bursts, encodeBurst(b))
	}
	return out
}

// decode validates an operation that a client has sent back.
func (op Operation) decode() (client.Operation, error) {
	if len(op.Bursts) == 0 || op.RestoreTo <= 0 || op.End < op.RestoreTo {
		return client.Operation{},
			fmt.Errorf("%w: mistake must be one of the mistakes of GET /v1/changes", events.ErrBadRequest)
	}
	// An empty list of keys means that the prefix selects them. A list with fewer than Count keys is incomplete, and
	// the undo would revert only a part.
	if 0 < len(op.Keys) && len(op.Keys) < op.Count {
		return client.Operation{}, fmt.Errorf("%w: this mistake has too many keys for the node's memory, and others "+
			"have written under its prefix; use dht undo", events.ErrTooLarge)
	}

	out := client.Operation{
		Author:     op.Author,
		Count:      op.Count,
		Prefix:     op.Prefix,
		Keys:       op.Keys,
		RestoreTo:  time.UnixMilli(op.RestoreTo),
		End:        time.UnixMilli(op.End),
		Superseded: op.Superseded,
		Incomplete: decodeError(op.Incomplete),
	}
	for _, b := range op.Bursts {
		burst, err := b.decode()
		if err != nil {
			return client.Operation{}, err
		}
		out.Bursts = append(out.Bursts, burst)
	}
	return out, nil
}
