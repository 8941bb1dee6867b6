package web

import (
	"fmt"
	"net/http"
	"net/url"
	"strconv"

	"dht/client"
	"dht/events"
)

// Listing is a page of keys in byte order. Each key appears once, with the nodes that hold it. If the request names a
// node, only that node's keys are listed.
type Listing struct {
	Keys   []client.KeyReport `json:"keys"`
	More   bool               `json:"more"`             // more keys follow: repeat the request with after
	Silent []Silent           `json:"silent,omitempty"` // nodes whose keys may be missing

	// Prefixes replace the keys that contain the delimiter after the requested prefix. Each ends with the delimiter.
	Prefixes []client.KeyText `json:"prefixes,omitempty"`
}

// Silent reports why a node's keys are missing.
type Silent struct {
	Node string `json:"node"`
	Failure
}

const (
	defaultPage = 100
	maxPage     = 1000
)

func (s *site) list(w http.ResponseWriter, r *http.Request) {
	values, err := query(r, "node", "prefix", "after", "limit", "delimiter")
	if err != nil {
		fail(w, err)
		return
	}
	limit, err := limitOf(values)
	if err != nil {
		fail(w, err)
		return
	}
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
	listing := client.Listing{Node: values.Get("node"), Once: values.Get("node") == "",
		Prefix: prefix, After: []byte(values.Get("after")), Limit: limit}
	var page client.Page
	var subtrees [][]byte
	if delimiter := values.Get("delimiter"); delimiter == "" {
		page, err = s.Client.Page(r.Context(), listing)
	} else { // levels count from the requested prefix, not from the one that the user is limited to
		t := tree{prefix: []byte(values.Get("prefix")), delimiter: []byte(delimiter), fetch: s.Client.Page}
		page, subtrees, err = t.page(r.Context(), listing)
	}
	if err != nil {
		fail(w, err)
		return
	}
	connectionOf(r).markProgress() // from here on, the server waits for the client
	reply(w, http.StatusOK, newListing(page, subtrees))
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
