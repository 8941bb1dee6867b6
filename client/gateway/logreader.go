package gateway

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"dht/client"
	"dht/events"
	"dht/events/eventlog"
	"dht/events/quorum"
)

// logReader reads pages of one log. Each entry up to the log's counter has been committed. So one that is absent has
// expired or was deleted, and its reader is told of the gap.
type logReader struct {
	gateway  *Gateway
	log      []byte
	maxBytes int // of a reply
}

// currentPage is like page, up to the log's counter.
func (r logReader) currentPage(p position) (logPage, error) {
	counter := r.get([]events.Request{{Key: r.log}})[0]
	if counter.Code != "" {
		return logPage{}, r.explain(quorum.Refusal(counter))
	}
	last, err := eventlog.Last(r.log, &counter)
	if err != nil {
		return logPage{}, err
	}
	return r.page(p, last)
}

// page returns the entries that follow p without a gap, up to the number last.
func (r logReader) page(p position, last int64) (logPage, error) {
	after := p.after()
	end := max(after, min(last, after+min(cmp.Or(p.Limit, defaultPage), maxLogPage)))
	answers := r.getEntries(after, end, false)

	// The first answer is the entry that the reader has had last.
	isKept, err := r.settle(&answers[0], after)
	if err != nil {
		return logPage{}, err
	}
	page := logPage{Node: r.gateway.options.Node, Entries: []logEntry{}, Last: last}
	isReplaced := isKept && p.Sum != "" && p.Sum != eventlog.Sum(answers[0].Value)
	if isReplaced || (!isKept && last < after) {
		page.Code = events.ErrRefused
		page.Subcode = events.SubcodeLogRewound
		page.Error = fmt.Sprintf("entry %d is not the one that was read: an undo or a restore has taken the log back",
			after)
		if p.Sum == "" {
			page.Error = fmt.Sprintf("the log ends at entry %d, before %d", last, after)
		}
		return page, nil
	}

	space := r.maxBytes - maxRequest // leave room for Next
	for i := 1; i < len(answers); i++ {
		a, n, isFirst := &answers[i], after+int64(i), i == 1
		if a.Code != "" && !isFirst { // the next request tries again
			break
		}
		found, err := r.settle(a, n)
		if err != nil {
			return logPage{}, err
		}
		if !found && isFirst {
			return r.skipGap(p, page)
		}

		e := r.entryOf(a, n)
		space -= len(encode(e))
		if !found || (space < 0 && !isFirst) {
			break
		}
		if space < 0 {
			e.omitValue()
		}
		page.Entries = append(page.Entries, e)
		p.After = &n
		p.Sum = e.Sum
	}

	p.After = cmp.Or(p.After, &after)
	page.Next = &p
	return page, nil
}

func (r logReader) entryOf(a *events.Answer, n int64) logEntry {
	at, value := eventlog.Decode(a.Value)
	e := logEntry{Number: n, At: at, Sum: eventlog.Sum(a.Value), KeyText: client.TextOf(eventlog.Key(r.log, n))}
	e.setValue(&client.Result{Value: value, Version: a.Version, Expires: a.Expires})
	return e
}

// skipGap completes an empty page, because the entry after p is absent.
func (r logReader) skipGap(p position, page logPage) (logPage, error) {
	missing := p.after() + 1
	first, err := r.firstAfter(missing, page.Last)
	if err != nil {
		return logPage{}, err
	}

	next := p
	next.After = new(first - 1)
	next.Sum = ""
	if p.After == nil { // the reader wants the oldest entry
		page, err := r.page(next, page.Last)
		if page.Subcode == events.SubcodeLogGap { // that has just expired too
			return logPage{Node: page.Node, Entries: page.Entries, Last: page.Last, Next: &p}, nil
		}
		return page, err
	}

	page.Next = &next
	page.Code = events.ErrNotFound
	page.Subcode = events.SubcodeLogGap
	page.Missed = first - missing
	page.Error = fmt.Sprintf(`entries %d to %d have expired or were deleted: send "next" to go on without them`,
		missing, first-1)
	return page, nil
}

// firstAfter returns the number of the first entry after missing, or last+1 if there is none up to last.
func (r logReader) firstAfter(missing, last int64) (int64, error) {
	const timeout = 10 * time.Second
	ctx, cancel := context.WithTimeout(r.gateway.ctx, timeout)
	defer cancel()
	c, _, err := r.gateway.connect()
	if err != nil {
		return 0, err
	}

	// A listing has each key that was committed before it began. Other keys may sort among the entries.
	l := client.Listing{Prefix: r.log, After: eventlog.Key(r.log, missing), Limit: defaultPage, Once: true}
	for end := eventlog.Key(r.log, last); bytes.Compare(l.After, end) < 0; {
		listed, err := c.Page(ctx, l)
		if err == nil && len(listed.Faults) > 0 {
			err = listed.Faults[0].Err
		}
		if err != nil {
			return 0, r.explain(err)
		}

		for _, k := range listed.Keys {
			if n, isEntry := eventlog.Number(r.log, k.Key); isEntry {
				return min(n, last+1), nil
			}
			l.After = k.Key
		}
		if !listed.More {
			break
		}
	}
	return last + 1, nil
}

// getEntries reads the entries from first to last. Unless isAlone, it refuses the values that exceed a reply together.
func (r logReader) getEntries(first, last int64, isAlone bool) []events.Answer {
	var gets []events.Request
	for n := first; n <= last; n++ {
		gets = append(gets, events.Request{Key: eventlog.Key(r.log, n)})
	}
	if !isAlone {
		gets[0].Room = events.MaxValue
	}
	return r.get(gets)
}

func (r logReader) get(gets []events.Request) []events.Answer {
	for i := range gets {
		gets[i].Route = events.RouteInner
	}

	done := make(chan []events.Answer, 1)
	r.gateway.options.Delegator.Coordinator.DoAll(events.OpGet, gets, nil, func(answers []events.Answer) {
		answers = slices.Clone(answers)
		for i := range answers {
			answers[i].Value = bytes.Clone(answers[i].Value)
		}
		done <- answers
	})
	return <-done
}

// settle reports whether a, the answer for entry n, has found it. It repeats a get whose value was refused.
func (r logReader) settle(a *events.Answer, n int64) (found bool, err error) {
	if n == 0 {
		return false, nil
	}
	if a.Code == events.ErrTooLarge {
		*a = r.getEntries(n, n, true)[0]
	}
	if a.Code != "" {
		return false, r.explain(quorum.Refusal(*a))
	}
	return a.Status == events.StatusFound, nil
}

func (r logReader) explain(err error) error {
	return r.gateway.options.Delegator.Transactions.ExplainLog(err, r.log)
}
