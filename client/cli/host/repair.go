package host

import (
	"context"
	"errors"
	"time"

	"dht/events"
)

// startRepair runs the refill and the repair of copies in the background, until the node is closed.
func (n *Node) startRepair(ctx context.Context) {
	if n.pool == nil && n.peers == nil {
		return
	}
	running, stop := context.WithCancel(context.WithoutCancel(ctx))
	done := make(chan struct{})
	go func() {
		defer close(done)
		if n.node.Refilling() && n.repair.Refill(running) == nil {
			n.announceFilled()
		}
		_ = n.repair.Run(running) // returns only when canceled
	}()
	n.parts = append(n.parts, part{"repair", func() error {
		stop()
		<-done
		return nil
	}})
}

func (n *Node) logRepairError(err error) {
	if !errors.Is(err, events.ErrBusy) && !errors.Is(err, events.ErrStaleMap) { // both are transient
		n.log.Warn("repair failed", "err", err)
	}
}

// request sends reqs to a node, possibly this one, and waits for the answers.
func (n *Node) request(ctx context.Context, node string, op events.Op, reqs []events.Request) ([]events.Answer, error) {
	type outcome struct {
		answers []events.Answer
		err     error
	}
	done := make(chan outcome, 1)
	if node == n.self.Name {
		n.proposer.DoUnbounded(op, reqs, nil, func(answers []events.Answer) { done <- outcome{answers, nil} })
	} else {
		n.peer(node).Send(op, reqs, func(answers []events.Answer, err error) { done <- outcome{answers, err} })
	}
	select {
	case o := <-done:
		return o.answers, o.err
	case <-ctx.Done():
		return nil, context.Cause(ctx)
	}
}

// waitForMap is like sleep, but returns early when the cluster map changes.
func (n *Node) waitForMap(ctx context.Context, d time.Duration) error {
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-timer.C:
	case <-n.node.MapChanged():
	case <-ctx.Done():
		return context.Cause(ctx)
	}
	return nil
}

// sleep waits for d. If ctx is done first, it returns the cause.
func sleep(ctx context.Context, d time.Duration) error {
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-timer.C:
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}
