package web

import (
	"cmp"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"strconv"
	"time"

	"dht/client"
	"dht/events"
)

// RecentChanges is the JSON form of a [client.RecentChanges]. Times are in Unix milliseconds.
type RecentChanges struct {
	Bursts    []Burst  `json:"changes"`
	More      bool     `json:"more"`
	Since     int64    `json:"since"`
	Bounded   bool     `json:"bounded"`
	Silent    []Silent `json:"silent,omitempty"`
	Truncated []Silent `json:"truncated,omitempty"`

	Mistakes []Operation `json:"mistakes,omitempty"` // only on request, since they may name many keys
}

// Burst is the JSON form of a [client.Burst], which documents the fields. A burst is a group of changes with one
// action, such as the deletion of many keys. A client sends one back to undo it.
type Burst struct {
	Author    events.Author `json:"author,omitempty"`
	Login     string        `json:"login,omitempty"` // for this and the next field, see [events.Author.Columns]
	Operation string        `json:"operation,omitempty"`

	Action    client.BurstAction `json:"action"`
	Count     int                `json:"count"`
	Prefix    []byte             `json:"prefix64,omitempty"`
	Keys      [][]byte           `json:"keys64,omitempty"`
	RestoreTo int64              `json:"restore_to"`
	End       int64              `json:"end"`
	Expiring  bool               `json:"expiring,omitempty"`
	Rewritten bool               `json:"rewritten,omitempty"`
	Steady    bool               `json:"steady,omitempty"`
	Partial   bool               `json:"partial,omitempty"`
	Pooled    bool               `json:"pooled,omitempty"`

	Incomplete string `json:"incomplete,omitempty"`
}

func encodeBurst(b client.Burst) Burst {
	login, operation := b.Author.Columns()
	return Burst{
		Author:     b.Author,
		Login:      login,
		Operation:  operation,
		Action:     b.Action,
		Count:      b.Count,
		Prefix:     b.Prefix,
		Keys:       b.Keys,
		RestoreTo:  b.RestoreTo.UnixMilli(),
		End:        b.End.UnixMilli(),
		Expiring:   b.Expiring,
		Rewritten:  b.Rewritten,
		Steady:     b.Steady,
		Partial:    b.Partial,
		Pooled:     b.Pooled,
		Incomplete: encodeError(b.Incomplete),
	}
}

// encodeError returns the text of err, or "" if it is nil.
func encodeError(err error) string {
	if err == nil {
		return ""
	}
	return err.Error()
}

// decodeError is the inverse of encodeError.
func decodeError(text string) error {
	if text == "" {
		return nil
	}
	return errors.New(text)
}

// decode validates a burst that a client has sent back.
func (b Burst) decode() (client.Burst, error) {
	known := b.Action == client.BurstCreated || b.Action == client.BurstChanged || b.Action == client.BurstDeleted
	if !known || b.RestoreTo <= 0 || b.End < b.RestoreTo {
		return client.Burst{}, fmt.Errorf("%w: undo must be an entry of GET /v1/changes", events.ErrBadRequest)
	}
	if b.Steady {
		return client.Burst{}, fmt.Errorf("%w: this entry is the routine work of a program, and undoing it could "+
			"revert other writes; restore a key or a prefix to a time instead", events.ErrBadRequest)
	}

	return client.Burst{
		Author:     b.Author,
		Action:     b.Action,
		Count:      b.Count,
		Prefix:     b.Prefix,
		Keys:       b.Keys,
		RestoreTo:  time.UnixMilli(b.RestoreTo),
		End:        time.UnixMilli(b.End),
		Expiring:   b.Expiring,
		Rewritten:  b.Rewritten,
		Partial:    b.Partial,
		Pooled:     b.Pooled,
		Incomplete: decodeError(b.Incomplete),
	}, nil
}

// recentChanges serves GET /v1/changes.
func (s *site) recentChanges(w http.ResponseWriter, r *http.Request) {
	values, err := query(r, "prefix", "since", "limit", "expiring", "mistakes", "partial")
	options, errOptions := recentOptions(values)
	withMistakes, errMistakes := boolOf(values, "mistakes")
	allowPartial, errPartial := boolOf(values, "partial")
	if err = cmp.Or(err, errOptions, errMistakes, errPartial); err != nil {
		fail(w, err)
		return
	}

	// Up to maxScans of these requests run at once, and share the memory.
	options.MaxBytes = s.changesBytes / maxScans
	s.replyAfterScan(w, r, func() (any, error) {
		list, err := s.Client.RecentChanges(r.Context(), options)
		if len(list.Needed) > 0 && !allowPartial {
			node := list.Needed[0]
			return nil, fmt.Errorf("the changes on %s would be missing: %w; to list the others, pass partial=true",
				node, list.Missing[node])
		}
		if !withMistakes {
			list.Mistakes = nil
		}
		return encodeRecent(list), err
	})
}

func recentOptions(values url.Values) (o client.RecentOptions, err error) {
	o.Prefix = []byte(values.Get("prefix"))
	o.Expiring, err = boolOf(values, "expiring")
	if err != nil {
		return o, err
	}
	if values.Has("since") {
		since, err := strconv.ParseInt(values.Get("since"), 10, 64)
		if err != nil || since < 0 {
			return o, fmt.Errorf("%w: since must be a time in Unix milliseconds", events.ErrBadRequest)
		}
		o.Since = time.UnixMilli(since)
	}
	o.Limit, err = limitOf(values)
	return o, err
}

func boolOf(values url.Values, name string) (bool, error) {
	b, err := strconv.ParseBool(cmp.Or(values.Get(name), "false"))
	if err != nil {
		return false, fmt.Errorf("%w: %s must be true or false", events.ErrBadRequest, name)
	}
	return b, nil
}

func encodeRecent(list client.RecentChanges) RecentChanges {
	out := RecentChanges{
		Bursts:    []Burst{},
		More:      list.More,
		Since:     list.Since.UnixMilli(),
		Bounded:   list.Bounded,
		Silent:    silentNodes(list.Missing),
		Truncated: silentNodes(list.Truncated),
	}
	for _, b := range list.Bursts {
		out.Bursts = append(out.Bursts, encodeBurst(b))
	}
	for _, op := range list.Mistakes {
		out.Mistakes = append(out.Mistakes, encodeOperation(op))
	}
	return out
}

// maxScans limits the concurrent requests that read or restore the history of many keys.
const maxScans = 2

// replyAfterScan responds with the result of scan. It lifts the server's write timeout meanwhile, because scan may take
// longer.
func (s *site) replyAfterScan(w http.ResponseWriter, r *http.Request, scan func() (any, error)) {
	if err := s.scans.take(r.Context(), 1); err != nil {
		fail(w, err)
		return
	}
	defer s.scans.Release(1)

	control := http.NewResponseController(w)
	_ = control.SetWriteDeadline(time.Time{}) // fails only if the client is gone
	result, err := scan()
	_ = control.SetWriteDeadline(time.Now().Add(writeTimeout))
	if err != nil {
		fail(w, err)
		return
	}

	// From here on, the server waits for the client.
	connectionOf(r).markProgress()
	status := http.StatusOK
	if restored, ok := result.(RestoreResult); ok && restored.Code != "" { // the failure has the counts too
		status = restored.Code.HTTPStatus()
	}
	reply(w, status, result)
}
