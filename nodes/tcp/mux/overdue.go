package mux

import "time"

// sweepBy has what is overdue given up at that time. mu must be held.
func (c *Conn) sweepBy(until time.Time) {
	switch {
	case !c.sweepAt.IsZero() && !until.Before(c.sweepAt):
		return
	case c.sweeper == nil:
		c.sweeper = time.AfterFunc(time.Until(until), c.sweep)
	default:
		c.sweeper.Reset(time.Until(until))
	}
	c.sweepAt = until
}

const (
	// stalled is how long a node that is sending may pause: what waits behind large replies is not overdue while
	// bytes come.
	stalled = time.Second
	// maxLate is by how much a reply may be late all the same.
	maxLate = 30 * time.Second
)

// end is when w is given up, where bytes came last at heard.
func (w *waiting) end(heard time.Time) time.Time {
	late := heard.Add(stalled)
	switch {
	case !heard.After(w.sent), late.Before(w.until):
		return w.until
	case late.Sub(w.until) > maxLate:
		return w.until.Add(maxLate)
	}
	return late
}

// sweep gives up what is overdue. Where nothing at all has come for a while since it was sent the connection leads
// nowhere, and ends.
func (c *Conn) sweep() {
	var overdue []Receiver
	var unsent []Receiver
	next, now, silent := time.Time{}, time.Now(), false
	c.mu.Lock()
	for number, w := range c.pending {
		switch end := w.end(c.heard); {
		case w.until.IsZero():
		case end.After(now):
			if next.IsZero() || end.Before(next) {
				next = end
			}
		default:
			if delete(c.pending, number); c.conn == nil {
				unsent = append(unsent, w.to)
				continue
			}
			overdue = append(overdue, w.to)
			silent = silent || !c.heard.After(w.sent) && now.Sub(w.sent) > silentFor
		}
	}
	if c.sweepAt = (time.Time{}); !next.IsZero() && c.err == nil {
		c.sweepBy(next)
	}
	c.mu.Unlock()
	if silent { // first, so that whoever asks again at once gets a new connection
		c.Fail(ErrOverdue)
	}
	for _, to := range unsent {
		to.Receive(nil, &Error{Cause: ErrOverdue})
	}
	for _, to := range overdue {
		to.Receive(nil, &Error{Sent: true, Cause: ErrOverdue})
	}
}
