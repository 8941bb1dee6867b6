package web

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"net/url"
	"strconv"
	"strings"

	"dht/client"
	"dht/events"
)

// Listing is a page of keys in byte order. Each key appears once, with the nodes that hold it. If the request names a
// node, only that node's keys are listed.
type Listing struct {
	Keys   []client.KeyReport `json:"keys"`
	More   bool               `json:"more"`             // more keys follow: repeat the request with after
	Silent []Silent           `json:"silent,omitempty"` // nodes whose keys may be missing; only with partial=true

	// Prefixes are like subdirectories. A key that has a delimiter after the requested prefix is not in Keys. Instead
	// its beginning, up to and including that delimiter, is listed here once.
	Prefixes []client.KeyText `json:"prefixes,omitempty"`

	// Next is set if a search (the parameter contains) has more keys to examine. It is the last key examined. Pass it
	// as the parameter after.
	Next *client.KeyText `json:"next,omitempty"`
}

// Silent reports why a node's keys are missing.
type Silent struct {
	Node string `json:"node"`
	Failure
}

// partialError returns the error of a listing that may lack the keys of some nodes. It has the code of the first.
func partialError(silent []Silent) error {
	var causes []string
	for _, s := range silent {
		causes = append(causes, strings.TrimPrefix(s.Error, s.Code.Error()+": "))
	}
	return fmt.Errorf("%w: %s; keys may be missing: to list the others, pass partial=true",
		silent[0].Code, strings.Join(causes, ", "))
}

const (
	defaultPage   = 100
	maxPage       = 1000
	maxDelimiters = 8
)

// list serves GET /v1/keys.
func (s *site) list(w http.ResponseWriter, r *http.Request) {
	values, err := query(r, "node", "prefix", "after", "limit", "delimiter", "delimiters", "contains", "partial")
	limit, errLimit := limitOf(values)
	allowPartial, errPartial := boolOf(values, "partial")
	if err = cmp.Or(err, errLimit, errPartial); err != nil {
		fail(w, err)
		return
	}

	// For a user who may see only some keys, this narrows the prefix to those keys.
	prefix, err := userOf(r).MayList([]byte(values.Get("prefix")))
	if err != nil {
		forbid(w, err)
		return
	}

	if err := s.work.take(r.Context(), listingCost); err != nil {
		fail(w, err)
		return
	}
	defer s.work.Release(listingCost)

	// Without a node, list each key once instead of once for each copy.
	listing := client.Listing{Node: values.Get("node"), Once: values.Get("node") == "",
		Prefix: prefix, After: []byte(values.Get("after")), Limit: limit}
	page, err := s.listPage(r.Context(), listing, values)
	if err == nil && len(page.Silent) > 0 && !allowPartial {
		err = partialError(page.Silent)
	}
	if err != nil {
		fail(w, err)
		return
	}
	connectionOf(r).markProgress() // from here on, the server waits for the client; see [connections]
	reply(w, http.StatusOK, page)
}

// listPage returns a page of a search, of a tree or of a plain listing, depending on the parameters.
func (s *site) listPage(ctx context.Context, l client.Listing, values url.Values) (Listing, error) {
	text := values.Get("contains")
	// Each character of the parameter delimiters is a delimiter. The parameter delimiter is one string of any length.
	delimiters := strings.Split(values.Get("delimiters"), "")
	if len(delimiters) > maxDelimiters {
		return Listing{}, fmt.Errorf("%w: pass at most %d characters as delimiters", events.ErrBadRequest, maxDelimiters)
	}
	if delimiter := values.Get("delimiter"); delimiter != "" {
		delimiters = append(delimiters, delimiter)
	}

	switch {
	case text != "" && len(delimiters) > 0:
		return Listing{}, fmt.Errorf("%w: pass either contains or delimiter", events.ErrBadRequest)
	case text != "":
		page, next, err := search{text: []byte(text), budget: searchBudget, fetch: s.Client.Page}.page(ctx, l)
		out := newListing(page, nil)
		if page.More {
			key := client.TextOf(next)
			out.Next = &key
		}
		return out, err
	case len(delimiters) > 0:
		// The tree's levels count from the requested prefix. l.Prefix may be longer, if it was narrowed to the user's
		// keys.
		t := tree{prefix: []byte(values.Get("prefix")), delimiters: delimiters, fetch: s.Client.Page}
		page, subtrees, err := t.page(ctx, l)
		return newListing(page, subtrees), err
	}
	page, err := s.Client.Page(ctx, l)
	return newListing(page, nil), err
}

func newListing(page client.Page, subtrees [][]byte) Listing {
	out := Listing{Keys: make([]client.KeyReport, 0, len(page.Keys)), More: page.More}
	for _, subtree := range subtrees {
		out.Prefixes = append(out.Prefixes, client.TextOf(subtree))
	}
	for _, k := range page.Keys {
		out.Keys = append(out.Keys, k.Report())
	}
	for _, f := range page.Faults {
		out.Silent = append(out.Silent, Silent{f.Node, Failure{f.Err.Error(), events.CodeOf(f.Err)}})
	}
	return out
}

func limitOf(values url.Values) (int, error) {
	if !values.Has("limit") {
		return defaultPage, nil
	}
	n, err := strconv.Atoi(values.Get("limit"))
	if err != nil || n < 1 {
		return 0, fmt.Errorf("%w: limit %q: use a number from 1 to %d",
			events.ErrBadRequest, values.Get("limit"), maxPage)
	}
	return min(n, maxPage), nil
}
