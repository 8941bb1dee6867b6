package web

import (
	"bytes"
	"context"
	"time"

	"dht/client"
	"dht/events"
)

// searchBudget ends a page of a search early. There is no index, so a rare text takes a scan of all keys.
const searchBudget = 500 * time.Millisecond

// search lists the keys that contain a text, ignoring case.
type search struct {
	text   []byte
	budget time.Duration
	fetch  func(context.Context, client.Listing) (client.Page, error)
}

// page returns up to l.Limit matches. If more keys follow, next is the last key that it has examined. The page may end
// early, even without a match, once s.budget has passed.
func (s search) page(ctx context.Context, l client.Listing) (page client.Page, next []byte, err error) {
	deadline := time.Now().Add(s.budget)
	matches := events.NewSearch(s.text).Matches
	l.Contains = string(s.text)

	// Fetch full batches whatever the limit is, since a node may list keys that do not match.
	limit := l.Limit
	l.Limit = maxPage
	for {
		batch, err := s.fetch(ctx, l)
		if err != nil {
			return client.Page{}, nil, err
		}
		page.Faults = addFaults(page.Faults, batch.Faults)

		// A match beyond the limit shows that more follow. l.After is still the key before that match, so the next page
		// begins with the match.
		for _, k := range batch.Keys {
			if matches(k.Key) {
				if len(page.Keys) == limit {
					page.More = true
					return page, l.After, nil
				}
				k.Key = bytes.Clone(k.Key) // or each match could retain its whole batch
				page.Keys = append(page.Keys, k)
			}
			l.After = k.Key
		}

		if !batch.More {
			return page, nil, nil
		}
		if !time.Now().Before(deadline) {
			page.More = true
			return page, l.After, nil
		}
	}
}
