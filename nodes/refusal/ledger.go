// Package refusal counts and explains the requests of Redis and NATS clients that a node refuses, because programs
// often hide those errors from their operators.
//
// A key can be a secret, such as a session ID. So keys leave a [Ledger] only through its log and through [ListVerb].
package refusal

import (
	"cmp"
	"encoding/json"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"dht/events"
)

const (
	// Recent is how long a count is kept after its last refusal. It covers a job that runs once a day.
	Recent = 24 * time.Hour

	// ListVerb and ClearVerb name the management requests that [Ledger.HandleList] and [Ledger.HandleClear] serve.
	ListVerb  = "refusals"
	ClearVerb = "refusals-clear"

	maxCounts   = 256 // beyond that, further users share one count for each reason
	maxCommands = 4   // names in a report
	maxKey      = 64  // bytes
)

// Refusal is one refused request.
type Refusal struct {
	Reason  Reason `json:"reason"`
	Command string `json:"command,omitempty"` // a name that dht knows, never a client's own text
	Key     string `json:"key,omitempty"`     // the key, channel or subject at fault, if known; see [Shorten]
}

// Shorten returns the beginning of a key as valid text.
func Shorten(key []byte) string {
	text := strings.ToValidUTF8(string(key[:min(len(key), maxKey)]), "\uFFFD")
	if len(key) > maxKey {
		text += "…"
	}
	return text
}

// Ledger counts the recent refusals of one node by user and reason, and logs the first of each. It is safe for
// concurrent use.
type Ledger struct {
	log *slog.Logger

	mu     sync.Mutex
	counts map[group]*count
}

// group is what refusals are counted by.
type group struct {
	user   string
	reason Reason
}

// count describes the recent refusals of a group.
type count struct {
	group
	n              int64
	last           time.Time
	commands, keys window // those of the latest refusals
}

func (c *count) report(now time.Time) events.RefusalCount {
	r := events.RefusalCount{User: c.user, Reason: string(c.reason), Count: c.n, AgeMS: now.Sub(c.last).Milliseconds()}
	r.Commands, r.MoreCommands = c.commands.top(maxCommands)
	if keys, more := c.keys.top(1); len(keys) > 0 {
		r.Key = keys[0]
		r.MoreKeys = more
	}
	return r
}

// NewLedger returns an empty ledger.
func NewLedger(log *slog.Logger) *Ledger { return &Ledger{log: log, counts: map[group]*count{}} }

// Add counts a refusal. user must be empty or the name of an account. client is an address, for the log.
func (l *Ledger) Add(user, client string, r Refusal) {
	first, isFirst := l.increment(group{user, r.Reason}, r)
	if isFirst {
		protocol := cmp.Or(explanations[r.Reason].protocol, "Redis")
		l.log.Warn("refused a "+protocol+" request, because "+cause(first),
			"user", user, "client", client, "command", r.Command, "reason", r.Reason, "advice", Advice(first))
	}
}

// increment counts r in the group g. If r is the first refusal of a new count, it returns the report of that count.
func (l *Ledger) increment(g group, r Refusal) (first events.RefusalCount, isFirst bool) {
	l.mu.Lock()
	defer l.mu.Unlock()

	now := time.Now()
	c := l.countOf(g, now)
	c.last = now
	c.n++
	c.commands = c.commands.add(r.Command)
	c.keys = c.keys.add(r.Key)

	if c.n > 1 {
		return first, false
	}
	return c.report(now), true
}

// countOf returns the count of g, which is new if g has had no recent refusal. mu must be held.
func (l *Ledger) countOf(g group, now time.Time) *count {
	if c := l.counts[g]; c != nil && now.Sub(c.last) < Recent {
		return c
	}

	l.expire(now)
	// Bound the memory: further users share the count of the empty user.
	if len(l.counts) >= maxCounts {
		g.user = ""
	}
	if l.counts[g] == nil {
		l.counts[g] = &count{group: g}
	}
	return l.counts[g]
}

// expire removes the counts that are not recent. mu must be held.
func (l *Ledger) expire(now time.Time) {
	maps.DeleteFunc(l.counts, func(_ group, c *count) bool { return now.Sub(c.last) >= Recent })
}

// HandleClear removes all counts.
func (l *Ledger) HandleClear([]byte) ([]byte, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	clear(l.counts)
	return nil, nil
}

// Counts returns the recent counts without their keys, sorted by user and reason.
func (l *Ledger) Counts() []events.RefusalCount {
	counts := l.countsWithKeys()
	for i := range counts {
		counts[i].Key = ""
	}
	return counts
}

// HandleList returns the recent counts with their keys, as JSON. That reveals no secret, because only an admin with
// access to all keys can send a management request.
func (l *Ledger) HandleList([]byte) ([]byte, error) { return json.Marshal(l.countsWithKeys()) }

func (l *Ledger) countsWithKeys() (list []events.RefusalCount) {
	l.mu.Lock()
	defer l.mu.Unlock()

	now := time.Now()
	l.expire(now)
	for _, c := range l.counts {
		list = append(list, c.report(now))
	}

	slices.SortFunc(list, func(a, b events.RefusalCount) int {
		return cmp.Or(cmp.Compare(a.User, b.User), cmp.Compare(a.Reason, b.Reason))
	})
	return list
}
