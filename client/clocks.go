package client

import (
	"cmp"
	"context"
	"slices"
	"time"

	"dht/events"
	"dht/events/util/uptime"
)

// A client has two clocks. Client.clock stamps the versions of its writes. Client.expiryClock decides when values with
// a TTL expire. Whenever the client fetches the cluster map, it adjusts both by the times that the nodes report.

// maxClockSkew is how far the client's clock may differ from the nodes' before it is corrected. TTLs are measured by
// the nodes' clocks.
const maxClockSkew = 250 * time.Millisecond

// syncClock corrects Client.clock if it disagrees with every node that has answered. An offset is a node's clock minus
// the client's. There must be at least two offsets, and all must exceed maxClockSkew. The clock then moves by the
// offset that is nearest to zero. One wrong or forged answer thus cannot move the clock.
func (c *Client) syncClock(d *discovery) {
	smallest := slices.MinFunc(d.offsets, func(a, b time.Duration) int { return cmp.Compare(a.Abs(), b.Abs()) })
	if len(d.offsets) >= 2 && smallest.Abs() > maxClockSkew {
		c.clock.Sync(c.clock.Now().Add(smallest))
	}
}

// syncExpiryClock sets Client.expiryClock to the median of the nodes' expiry clocks, or to the local wall clock if that
// is close to the median; see [events.Calendar.Begin].
func (c *Client) syncExpiryClock(d *discovery) {
	dates := make([]time.Time, len(d.infos))
	for i := range d.infos {
		info := &d.infos[i]
		// Date is the node's expiry clock. Older releases report only Time, their wall clock. Add the time that has
		// passed since the answer arrived.
		dates[i] = time.UnixMilli(cmp.Or(info.Date, info.Time)).Add(time.Since(d.roundTrips[info.Node].heard))
	}

	calendar := events.NewCalendarWithSleep(time.Now, uptime.New().Slept)
	calendar.Begin(dates, time.Time{})
	c.mu.Lock()
	defer c.mu.Unlock()
	c.expiryClock = calendar
}

// expiryNow returns the time on the cluster's expiry clock, since the local clock may be wrong. If no node answers, it
// returns the Unix epoch, so that nothing counts as expired and the next request reports the failure.
func (c *Client) expiryNow(ctx context.Context) time.Time {
	_, _ = c.currentMap(ctx)
	return time.UnixMilli(c.expiryMillis())
}
