package client

import (
	"context"
	"errors"
	"strings"
	"time"

	"github.com/nats-io/nats.go"

	"dht/events"
	"dht/events/quorum"
)

const (
	// waitingValues is how many bytes of values may wait for whoever watches.
	waitingValues = 64 << 20
	leastQueue    = 64
	// valuesAgain is how often nodes are asked for values.
	valuesAgain = events.WatchFor * 2 / 5
)

// queue is how many messages may wait: with values each change comes twice.
func (w *watch) queue() int {
	if w.values <= 0 {
		return watchQueue
	}
	return max(leastQueue, min(watchQueue, 2*waitingValues/(w.values+answerHead)))
}

// follow asks the nodes for values, and comes back when all that are up will send them. They go on as long as caller
// lasts, whether the changes are being read or not.
func (w *watch) follow(caller, ctx context.Context) (err error) {
	w.inbox = events.NewInbox(w.bus.conn.Opts.InboxPrefix)
	if w.valued, err = w.bus.conn.ChanSubscribe(w.inbox+events.ValuesToken, w.messages); err != nil {
		return err
	}
	answers := make(chan *nats.Msg, watchQueue)
	sub, err := w.bus.conn.ChanSubscribe(w.inbox+askedToken, answers)
	if err != nil {
		return err
	}
	defer func() { _ = sub.Unsubscribe() }()
	m, err := w.client.currentMap(ctx)
	if err != nil {
		return err
	}
	missing := map[string]bool{}
	for _, name := range m.Names(nil) {
		missing[name] = w.client.up(name)
	}
	w.askForValues()
	caller, w.leave = context.WithCancel(caller)
	w.client.spawn(func() { w.askAgain(caller) })
	return w.await(ctx, answers, missing)
}

func (w *watch) askAgain(ctx context.Context) {
	again := time.NewTicker(valuesAgain)
	defer again.Stop()
	for {
		select {
		case <-again.C:
			w.askForValues()
		case <-ctx.Done():
			return
		case <-w.client.ctx.Done():
			return
		}
	}
}

// askedToken is the last token of the subject where nodes say that they were asked.
const askedToken = ".asked"

// await waits until no node is missing, but not for long: who does not answer may be down.
func (w *watch) await(ctx context.Context, answers <-chan *nats.Msg, missing map[string]bool) error {
	enough := time.NewTimer(w.client.timeout / graceShare)
	defer enough.Stop()
	for {
		waits := false
		for _, is := range missing {
			waits = waits || is
		}
		if !waits {
			return nil
		}
		select {
		case reply := <-answers:
			list, err := events.DecodeAnswers(reply.Data)
			if err != nil || len(list) == 0 {
				continue
			}
			last := list[len(list)-1]
			if missing[last.Node] = false; last.Code == events.ErrRefused {
				return quorum.Refusal(last)
			}
		case <-enough.C:
			return w.permitted()
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// permitted is [events.ErrRefused] where the user may not read values: nobody was asked then.
func (w *watch) permitted() error {
	v, err := refused(w.bus.conn.LastError())
	if errors.Is(err, events.ErrRefused) && strings.HasSuffix(v.Subject, "."+string(events.OpKeys)) {
		return err
	}
	return nil
}

func (w *watch) askForValues() {
	r := events.Request{Prefix: w.prefix, Limit: 1, Values: int32(w.values)}
	_ = w.bus.conn.PublishRequest(w.bus.names().Broadcast(events.OpKeys), w.inbox+askedToken,
		events.AppendRequests(nil, r))
}

// allDropped is how many messages found no room.
func (w *watch) allDropped() (n int) {
	for _, sub := range []*nats.Subscription{w.sub, w.valued} {
		if sub != nil {
			dropped, _ := sub.Dropped() // fails where the subscription has ended
			n += dropped
		}
	}
	return n
}

// eventIn is the event of a node that m is.
func (w *watch) eventIn(m *nats.Msg) (e events.Event, ok bool) {
	var err error
	if w.valued != nil && m.Subject == w.valued.Subject {
		e, err = events.DecodeChange(m.Data)
		e.Lost = 0 // which the event without the value says
		return e, err == nil
	}
	e, err = events.DecodeEvent(m.Data)
	return e, err == nil && m.Subject == w.bus.names().Event(e.Node, e.Type)
}

// valueOf is the value of a change. A node of an earlier version does not send it: then it is what stands, if nothing
// newer does.
func (w *watch) valueOf(ctx context.Context, e *events.Event) []byte {
	switch {
	case w.values <= 0 || e.Type != events.EventPut || e.Bytes > int64(w.values):
		return nil
	case e.Value != nil:
		return e.Value
	case e.Bytes == 0:
		return []byte{}
	}
	r, err := w.client.Get(ctx, e.Key)
	if err != nil || r.Version != e.Version {
		return nil
	}
	return r.Value
}
