package txn

import (
	"bytes"
	"fmt"
	"slices"
	"strconv"

	"dht/events"
	"dht/events/eventlog"
)

// Commit is the transaction of a message on dht.any.commit. It applies several updates if all their conditions hold.
type Commit struct {
	Txn
	entries       []events.Request
	wantsVersions bool          // see [events.Request.Versions]
	answer        events.Answer // of the latest attempt, without versions
}

var errNotAtomic = events.SubcodeNotAtomic.Errorf(
	`%w: with copies = "every-match", keys cannot change together; nothing was done`, events.ErrRefused)

// NewCommit returns the transaction for entries, which it retains, or an error if they are invalid.
func (m *Manager) NewCommit(entries []events.Request) (*Commit, error) {
	keys := KeySet{Keys: make([][]byte, 0, len(entries))}
	for i := range entries {
		if err := checkCommitEntry(&entries[i]); err != nil {
			return nil, inEntry(i, err)
		}
		before := len(keys.Keys)
		keys.Add(entries[i].Key)
		if len(keys.Keys) == before && !mayRepeatKey(entries[:i], entries[i]) {
			return nil, inEntry(i, fmt.Errorf("%w: an earlier entry has the same key", events.ErrBadRequest))
		}
	}

	c := newCommit(keys, entries)
	switch {
	case len(keys.Keys)+c.Includes > events.MaxEntries:
		return nil, fmt.Errorf("%w: a commit may have %d keys, including the counters of its logs",
			events.ErrTooLarge, events.MaxEntries)
	case !m.CanCommit(keys.Keys), c.Includes > 0 && !m.HasIntents():
		return nil, errNotAtomic
	}
	return c, nil
}

// mayRepeatKey reports whether r may have the key of some earlier entries. Only the entries of one log may.
func mayRepeatKey(earlier []events.Request, r events.Request) bool {
	return isLogEntry(r) && !slices.ContainsFunc(earlier, func(e events.Request) bool {
		return bytes.Equal(e.Key, r.Key) && !isLogEntry(e)
	})
}

func newCommit(keys KeySet, entries []events.Request) *Commit {
	c := &Commit{KeySet: keys, entries: entries}
	for _, r := range entries {
		if isLogEntry(r) {
			c.Includes++
		}
	}

	// A key gets its version when it is released.
	c.wantsVersions = slices.ContainsFunc(entries, func(r events.Request) bool { return r.Versions })
	c.AwaitRelease = c.wantsVersions

	// A failed condition is no error of the body. It may rest on the write of another transaction in the same group,
	// and so counts only if the group commits.
	c.Do = func(view *View) (err error) {
		c.answer, c.unmet, err = applyCommit(view, entries)
		return err
	}
	return c
}

// Answer returns the reply to c, once [Manager.Run] has succeeded. It names the key of a condition that does not hold.
func (c *Commit) Answer() events.Answer {
	if c.wantsVersions {
		versions := map[string]events.Version{}
		for _, s := range c.states {
			versions[string(s.entry.key)] = s.version()
		}
		for i := range c.answer.Results {
			c.answer.Results[i].Version = versions[string(c.entries[i].Key)]
		}
	}
	return c.answer
}

// Clone returns a transaction with the same entries that has not run yet.
func (c *Commit) Clone() *Commit { return newCommit(c.KeySet, c.entries) }

// Writes returns the keys that c may write.
func (c *Commit) Writes() (keys [][]byte) {
	for i := range c.entries {
		if c.entries[i].Update != events.UpdateCheck {
			keys = append(keys, c.entries[i].Key)
		}
	}
	return keys
}

// Sets returns the keys that get a new version whenever c has any effect.
func (c *Commit) Sets() (keys [][]byte) {
	for i := range c.entries {
		if c.entries[i].Update == events.UpdateSet {
			keys = append(keys, c.entries[i].Key)
		}
	}
	return keys
}

// inEntry adds the number of entry i to an error.
func inEntry(i int, err error) error { return fmt.Errorf("%w (entry %d)", err, i+1) }

// checkCommitEntry returns an error if r is not allowed in a commit.
func checkCommitEntry(r *events.Request) error {
	kinds := []events.Update{events.UpdateSet, events.UpdateDelete, events.UpdateAdd, events.UpdateCheck, events.UpdateLog}
	conditions := []events.Condition{"", events.IfAbsent, events.IfPresent, events.IfVersion}
	switch {
	case !slices.Contains(kinds, r.Update):
		return fmt.Errorf(`%w: "update" must be set, delete, add, check or log`, events.ErrBadRequest)
	case !slices.Contains(conditions, r.If):
		return fmt.Errorf(`%w: "if" must be absent, present or version`, events.ErrBadRequest)
	case r.Update == events.UpdateCheck && r.If == "":
		return fmt.Errorf(`%w: a check needs a condition in "if"`, events.ErrBadRequest)
	case (r.If == events.IfVersion) == r.Before.IsZero():
		return fmt.Errorf(`%w: "if":"version" and a version in "before" must be sent together`, events.ErrBadRequest)
	case isLogEntry(*r):
		return eventlog.CheckName(r.Key)
	}
	return events.CheckKey(r.Key)
}

// applyCommit is the body of the transaction. It writes nothing if a condition does not hold. An error discards its
// writes.
func applyCommit(view *View, entries []events.Request) (events.Answer, unmet, error) {
	results := make([]events.EntryResult, len(entries))
	for i := range entries {
		r := &entries[i]
		current, err := view.do(events.OpGet, events.Request{Key: r.Key, Head: true})
		if err != nil {
			return events.Answer{}, unmet{}, inEntry(i, err)
		}
		if !conditionHolds(r, &current) {
			return events.Answer{Status: events.StatusUnchanged, Key: r.Key}, unmet{r.Key, r.If}, nil
		}
		results[i].Expires = current.Expires
	}

	stored := events.Answer{Status: events.StatusStored, Results: results}
	for i, r := range entries {
		if r.Update == events.UpdateCheck {
			continue
		}
		if isLogEntry(r) {
			n, err := appendToLog(view, &r)
			if err != nil {
				return events.Answer{}, unmet{}, inEntry(i, err)
			}
			results[i] = events.EntryResult{Sum: strconv.FormatInt(n, 10)}
			stored.Key = eventlog.Key(r.Key, n)
			continue
		}

		write := events.Request{
			Key:     r.Key,
			Update:  r.Update,
			Value:   r.Value,
			TTL:     r.TTL,
			Expires: r.Expires,
			Keep:    r.Keep,
		}
		written, err := view.do(events.OpUpdate, write)
		if err != nil {
			return events.Answer{}, unmet{}, inEntry(i, err)
		}
		results[i] = events.EntryResult{Expires: written.Expires, Sum: string(written.Value)}
	}
	return stored, unmet{}, nil
}

// conditionHolds reports whether the condition of r holds for its key, which was read as current.
func conditionHolds(r *events.Request, current *events.Answer) bool {
	found := current.Status == events.StatusFound
	switch r.If {
	case events.IfAbsent:
		return !found
	case events.IfPresent:
		return found
	case events.IfVersion:
		return found && current.Version == r.Before
	}
	return true
}
