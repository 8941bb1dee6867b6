package client

import (
	"cmp"
	"context"
	"time"

	"dht/events"
)

// DefaultLease is how long a job belongs to its worker, unless that chooses another time.
const DefaultLease = 30 * time.Second

// Job is a job that a worker has taken. It belongs to that worker for as long as the key has this version.
//
// To enqueue a job, store a value that begins with a JSON object with the number "due", in Unix milliseconds, such as
// {"due":0,"to":"ann"}. Any bytes may follow that object.
type Job struct {
	Key     []byte
	Value   []byte // as it is stored, with Due and Tries
	Version events.Version
	Due     int64 // the end of the lease, in Unix milliseconds
	Tries   int64 // how often it has been taken, including this time
}

// Now returns the time by which jobs are due, and values expire. Unlike [Client.ExpiryTime], it needs no admin, and is
// an estimate.
func (c *Client) Now(ctx context.Context) (time.Time, error) {
	if _, err := c.Map(ctx); err != nil {
		return time.Time{}, err
	}
	return time.UnixMilli(c.expiryMillis()), nil
}

// takeWait is how long a node waits for a job before the client asks again. It is short, because a request is not
// abandoned: the node could still lease a job for it.
const takeWait = time.Second

// Take waits for a due job among the keys with prefix, which must end with a slash, and leases the one that has been
// due for longest. A lease of 0 selects [DefaultLease]. To finish the job, commit a [DeleteEntry] with [IfVersion].
// [Client.Work] does all of that.
//
// If ctx is canceled, Take first completes its current request, which normally takes up to a second. So it may still
// return a job. After an error, a job may have a lease without a worker.
func (c *Client) Take(ctx context.Context, prefix []byte, lease time.Duration) (Job, error) {
	request := struct {
		Prefix []byte `json:"prefix64"`
		Lease  int64  `json:"lease"`
		Wait   int64  `json:"wait"`
	}{Prefix: prefix, Lease: cmp.Or(lease, DefaultLease).Milliseconds()}

	for ctx.Err() == nil {
		wait := takeWait
		if deadline, ok := ctx.Deadline(); ok {
			wait = min(wait, max(time.Until(deadline), time.Millisecond))
		}
		request.Wait = wait.Milliseconds()

		var head struct {
			pollHead
			KeyText
			Status  events.Status  `json:"status"`
			Version events.Version `json:"version"`
			Due     int64          `json:"due"`
			Tries   int64          `json:"tries"`
		}
		value, err := c.poll(context.WithoutCancel(ctx), events.OpTake, request, wait, &head)
		if err := cmp.Or(err, head.err()); err != nil {
			return Job{}, err
		}
		if head.Status == events.StatusFound {
			key := append(head.Key64, head.Key...)
			return Job{Key: key, Value: value, Version: head.Version, Due: head.Due, Tries: head.Tries}, nil
		}
	}
	return Job{}, ctx.Err()
}
