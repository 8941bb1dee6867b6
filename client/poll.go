package client

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json/v2"
	"fmt"
	"time"

	"dht/events"
	"dht/events/quorum"
)

// pollHead has the fields that the replies to all [events.PollOps] share.
type pollHead struct {
	Node    string         `json:"node"`
	Code    events.Code    `json:"code"`
	Subcode events.Subcode `json:"subcode"`
	Error   string         `json:"error"`
	Reason  string         `json:"reason"`
}

func (h *pollHead) err() error {
	if h.Code == "" {
		return nil
	}
	return quorum.Refusal(events.Answer{Node: h.Node, Code: h.Code, Subcode: h.Subcode, Error: h.Error, Reason: h.Reason})
}

// poll sends a request for one of [events.PollOps], for which a node may wait as long as wait. It decodes the first
// line of the reply into head, and returns the rest.
func (c *Client) poll(ctx context.Context, op events.Op, request any, wait time.Duration, head any) ([]byte, error) {
	text, err := json.Marshal(request)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", events.ErrBadRequest, err)
	}
	// The request for the map also finds the subjects of this client's user.
	if _, err := c.Map(ctx); err != nil {
		return nil, err
	}

	// The node needs a few round trips of its own, and must first list a queue that is new to it.
	wait += 2 * max(c.clusterTimeout(), DefaultTimeout)
	limited, cancel := context.WithTimeout(ctx, wait)
	defer cancel()

	var reply []byte
	m := Message{Op: op, Text: func() []byte { return text }, wait: wait}
	_, err = c.transport.Ask(limited, "", m, func(r []byte) bool {
		reply = bytes.Clone(r)
		return true
	})
	if reply == nil {
		silence := events.SubcodeNoAnswer.Errorf("%w: no node has answered the %s: see dht status",
			events.ErrOwnerOffline, op)
		return nil, withContextErr(ctx, cmp.Or(c.checkOpen(), err, silence))
	}

	line, rest, _ := bytes.Cut(reply, []byte("\n"))
	if err := json.Unmarshal(line, head); err != nil {
		return nil, fmt.Errorf("%w: decode the reply to the %s: %w", events.ErrInternal, op, err)
	}
	return rest, nil
}
