package pubsub

import (
	"encoding/base64"
	"encoding/json"
	"maps"
	"slices"
	"strings"
	"sync"
)

// A census counts the subscribers of all nodes, for PUBSUB. The nodes are asked each time, because programs use the
// count as a lock: of two clients that subscribe and then count, at least one must see the other. What a node
// has announced may lag, so it counts only if that node does not answer.

// Poller calls converse concurrently for each other node that may have subscribers, and waits for those calls. ask
// sends a query to that node, and returns the result of its [Registry.AnswerCensus].
type Poller func(converse func(node string, ask func(query []byte) ([]byte, error)))

// Selection selects the subscriptions of a census.
type Selection struct {
	Patterns bool     `json:"patterns,omitempty"` // instead of channels
	Prefix   []byte   `json:"prefix,omitempty"`
	Names    [][]byte `json:"names,omitempty"` // if not empty, only these are needed
}

// censusQuery requests a page of a node's subscriptions, in the order of their names.
type censusQuery struct {
	Selection
	From []byte `json:"from,omitempty"` // the lowest name
}

// censusPage is the answer to a [censusQuery].
type censusPage struct {
	Subscriptions []Subscription `json:"subscriptions,omitempty"`
	Next          []byte         `json:"next,omitempty"` // From for the next page, if there is one
}

// maxCensusQuery is the size above which a query leaves out its names, so that it fits into any message.
const maxCensusQuery = 32 << 10

// Census returns the number of subscribers by name, on all nodes that are up. poll is nil without a bus.
// The result may have names that s.Names lacks.
func (r *Registry) Census(poll Poller, s Selection) map[string]int64 {
	// A client may count on a second connection without waiting for its SUBSCRIBE, as portalocker does. If the count
	// missed that subscription, the client would take another's for its own. So count this node last.
	r.awaitSubscribing()
	counts, answered := countOthers(poll, s)
	r.addAnnounced(counts, s, answered)
	r.awaitSubscribing()
	for name, n := range r.count(s) {
		counts[name] += n
	}
	return counts
}

// awaitSubscribing waits until a subscription that is being added is known to all nodes.
func (r *Registry) awaitSubscribing() {
	r.changeMu.Lock()
	defer r.changeMu.Unlock()
}

// countOthers returns the counts of the nodes whose answers are complete, and the names of those nodes.
func countOthers(poll Poller, s Selection) (counts map[string]int64, answered map[string]bool) {
	counts = map[string]int64{}
	answered = map[string]bool{}
	if poll == nil {
		return counts, answered
	}
	if len(encodeCensus(s)) > maxCensusQuery {
		s.Names = nil
	}

	var mu sync.Mutex
	poll(func(node string, ask func([]byte) ([]byte, error)) {
		found, ok := askForAll(ask, s)

		mu.Lock()
		defer mu.Unlock()
		answered[node] = ok
		for _, f := range found {
			counts[string(f.Name)] += f.Count
		}
	})
	return counts, answered
}

// askForAll returns all pages of one node, or none.
func askForAll(ask func([]byte) ([]byte, error), s Selection) (all []Subscription, ok bool) {
	for q := (censusQuery{Selection: s}); ; {
		var page censusPage
		reply, err := ask(encodeCensus(q))
		if err != nil || json.Unmarshal(reply, &page) != nil {
			return nil, false
		}

		all = append(all, page.Subscriptions...)
		if len(page.Next) == 0 {
			return all, true
		}
		q.From = page.Next
	}
}

// AnswerCensus returns the answer to another node's query, in at most maxBytes. It leaves out a name that takes more
// than a quarter of that, to which no other node could publish anyway.
func (r *Registry) AnswerCensus(query []byte, maxBytes int) []byte {
	const entryOverhead = len(`{"name":"","count":4294967296},`)

	var q censusQuery
	if json.Unmarshal(query, &q) != nil {
		return nil
	}

	var page censusPage
	counts := r.count(q.Selection)
	left := maxBytes / 2 // the rest is for Next
	for _, name := range slices.Sorted(maps.Keys(counts)) {
		size := base64.StdEncoding.EncodedLen(len(name)) + entryOverhead
		if name < string(q.From) || size > maxBytes/4 {
			continue
		}
		if size > left {
			page.Next = []byte(name)
			break
		}
		left -= size
		page.Subscriptions = append(page.Subscriptions, Subscription{Name: []byte(name), Count: counts[name]})
	}
	return encodeCensus(page)
}

func encodeCensus(message any) []byte {
	text, _ := json.Marshal(message) // numbers and bytes cannot fail
	return text
}

// count returns the number of subscribers on this node, by name.
func (r *Registry) count(s Selection) map[string]int64 {
	r.mu.RLock()
	defer r.mu.RUnlock()

	counts := map[string]int64{}
	for name, subscribers := range selected(*r.table(s.Patterns), s) {
		counts[name] = int64(len(subscribers))
	}
	return counts
}

// selected returns the entries of table that s selects.
func selected[V any](table map[string]V, s Selection) map[string]V {
	found := map[string]V{}
	add := func(name string) {
		if v, ok := table[name]; ok && strings.HasPrefix(name, string(s.Prefix)) {
			found[name] = v
		}
	}
	for _, name := range s.Names {
		add(string(name))
	}
	if len(s.Names) == 0 {
		for name := range table {
			add(name)
		}
	}
	return found
}
