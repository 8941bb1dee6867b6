package replica

import (
	"time"

	"dht/events"
)

// Pins counts the transactions that have pinned a key. The node that orders the key's writes keeps it, and delays
// ordinary requests while there is a pin. The zero value has none.
//
// A pin is for a transaction on many busy keys, which would otherwise never find them all unchanged. Unlike a hold (see
// [events.Request.Reserve]), it waits for nothing and is shared, so a transaction can pin all its keys at once without
// deadlock. It also stops other transactions; see [YieldsToPins]. Safety never depends on a pin.
type Pins struct {
	count  int
	period int // counts the periods in which the key was pinned, so that a timer ends only its own
}

// AddPin returns the request that pins key.
func AddPin(key []byte) events.Request {
	r := RemovePin(key)
	r.Reserve = true
	return r
}

// RemovePin returns the request that undoes an [AddPin].
func RemovePin(key []byte) events.Request {
	return events.Request{Key: key, Update: events.UpdateRead, Head: true, Raw: true, Pin: true}
}

// ChangesPins reports whether r is an [AddPin] or a [RemovePin]. A read with a condition is part of a step.
func ChangesPins(r *events.Request) bool {
	return r.Raw && r.Pin && r.Update == events.UpdateRead && r.If == ""
}

// YieldsToPins reports whether r counts as a failed condition at a key that is pinned and holds no intent. That applies
// to the writes of transactions without a pin. They must not wait instead, since they may have locked another key that
// the pinning transaction waits for.
func YieldsToPins(r *events.Request) bool {
	return !r.Pin && r.If != "" && r.Update != events.UpdateRead
}

// PinTimeout returns for how long a key may stay pinned without a pause, given how long an intent may block requests.
func PinTimeout(patience time.Duration) time.Duration { return patience / 2 }

// Any reports whether the key is pinned.
func (p *Pins) Any() bool { return p.count > 0 }

// Change applies a request for which [ChangesPins] holds. For the first pin it returns a function that removes all
// pins of this period. The caller must call that after [PinTimeout], because a transaction's node may fail, and because
// overlapping pins would starve other requests.
func (p *Pins) Change(r *events.Request) (expire func()) {
	if !r.Reserve {
		p.count = max(p.count-1, 0)
		return nil
	}

	p.count++
	if p.count > 1 {
		return nil
	}

	p.period++
	period := p.period
	return func() {
		if p.period == period {
			p.count = 0
		}
	}
}
