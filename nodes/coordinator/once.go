package coordinator

import (
	"bytes"
	"strconv"

	"dht/events"
)

// doOnce has the node carry out a message where nobody coordinates it: writes only once, whoever sends them again. They
// are known by their own ids, or all together by the message's name, see [Proposer.DoInParts]. What has neither nobody
// sends again.
func (c *Proposer) doOnce(op events.Op, reqs []events.Request, message string, reply func([]events.Answer),
	do func(events.Op, []events.Request, func([]events.Answer))) {
	id, alike := message, true
	if op.Writes() && message == "" {
		id, alike = nameOf(reqs)
	}
	switch {
	case !op.Writes() || alike && id == "":
		do(op, reqs, reply)
		return
	case !alike: // they may be sent again one by one
		all := &collector{reply: reply, answers: make([]events.Answer, len(reqs)), missing: len(reqs)}
		for i := range reqs {
			c.doOnce(op, reqs[i:i+1], "", func(answers []events.Answer) { all.add(i, answers[0]) }, do)
		}
		return
	}
	if reply, run := c.dedup.begin(id, len(reqs), reqs[0].Sent != 0, reply); run {
		do(op, reqs, reply)
	}
}

// nameOf is the name of writes that have one id, or none; alike reports whether they do.
func nameOf(reqs []events.Request) (id string, alike bool) {
	first := &reqs[0]
	for i := range reqs {
		if !bytes.Equal(reqs[i].ID, first.ID) {
			return "", false
		}
	}
	if len(first.ID) == 0 {
		return "", true
	}
	return nameAt(first, len(reqs)-1), true
}

func haveIDs(reqs []events.Request) bool {
	for i := range reqs {
		if len(reqs[i].ID) > 0 {
			return true
		}
	}
	return false
}

// nameAt is the name of the entry of a message at i. Under the same id that may be asked for once more which was
// refused because of its map, by another one; and what had to wait until others were asked.
func nameAt(r *events.Request, i int) string {
	name := string(r.ID) + "." + strconv.Itoa(i) + "." + strconv.FormatUint(r.Map.Epoch, 10)
	if r.AlsoAsked {
		name += "."
	}
	return name
}
