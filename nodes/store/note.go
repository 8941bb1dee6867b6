package store

import (
	"slices"
	"time"

	"dht/events"
)

// Reserve makes it durable that the node may have stamped and promised versions up to
// v, which replaces what was reserved before, be it later or earlier. done is as that of
// [Journal.Apply]. It costs a small file of its own, for which writes wait, too.
func (j *Journal) Reserve(v events.Version, done func(error)) {
	j.note(func(w *Ownership) { w.Reserved = v }, done)
}

// Reserved is what stood when the journal was opened, or was reserved since.
func (j *Journal) Reserved() events.Version { return j.owner.Load().Reserved }

// endAhead is how far ahead of the date that is marked values may end: not each of them costs a note.
// It must not exceed nodes.WatermarkLead.
const endAhead = time.Second

// AdvanceExpiryWatermark makes it durable that values have ended up to t: that nothing comes back which had ended, though a restart
// finds a clock that is behind. done is as that of [Journal.Apply], or is called at once: mostly it is so already.
func (j *Journal) AdvanceExpiryWatermark(t time.Time, done func(error)) {
	if !t.After(j.ExpiryWatermark()) {
		done(nil)
		return
	}
	j.note(func(w *Ownership) { w.Ended = max(w.Ended, t.Add(endAhead).UnixMilli()) }, done)
	j.expirer.wake() // the date may have been set ahead
}

// ExpiryWatermark is up to when values may have ended.
func (j *Journal) ExpiryWatermark() time.Time { return time.UnixMilli(j.owner.Load().Ended) }

// SavePeerVersions makes it durable which newest versions other nodes have said to hold. done is as that of [Journal.Apply].
func (j *Journal) SavePeerVersions(newest map[string]events.Version, done func(error)) {
	j.note(func(w *Ownership) { w.Others = newest }, done)
}

// PeerVersions is what was remembered last.
func (j *Journal) PeerVersions() map[string]events.Version { return j.owner.Load().Others }

// ChangeOrigin durably applies change to the journal's origin. change must not modify the map that it finds there.
// done is as that of [Journal.Apply].
func (j *Journal) ChangeOrigin(change func(*events.Origin), done func(error)) {
	j.note(func(w *Ownership) { change(&w.Origin) }, done)
}

// Origin returns the journal's origin.
func (j *Journal) Origin() events.Origin { return j.owner.Load().Origin }

// HandOver leaves a note for the next process that opens the journal, and waits for the disk.
func (j *Journal) HandOver(note []byte) error {
	done := make(chan error, 1)
	j.note(func(w *Ownership) { w.Handover = note }, func(err error) { done <- err })
	return <-done
}

// TakeOver returns the note of the last process, or nil. It removes the note first, so that no process finds it after
// this one has crashed.
func (j *Journal) TakeOver() []byte {
	note := j.owner.Load().Handover
	if note == nil || j.HandOver(nil) != nil {
		return nil
	}
	return note
}

// IsNew reports whether the folder was empty when it was first opened, and [Journal.MarkFilled]
// was not called since, over restarts: what it once held may have been lost with a disk.
func (j *Journal) IsNew() bool { return j.owner.Load().New }

// MarkFilled makes it durable that the journal holds what it should. It waits for the disk.
func (j *Journal) MarkFilled() error {
	done := make(chan error, 1)
	j.note(func(w *Ownership) { w.New = false }, func(err error) { done <- err })
	return <-done
}

// Maps are the cluster map in force, which may be newer than that of [Options], and all
// those before it by which some node may still hold records, the newest first. There are
// none where nobody knows which those are.
func (j *Journal) Maps() []events.Cluster { return j.owner.Load().Maps }

// SetMaps makes it durable that the map called m is in force, which is the first of maps.
// It waits for the disk.
func (j *Journal) SetMaps(m events.MapID, maps []events.Cluster) error {
	done := make(chan error, 1)
	j.note(func(w *Ownership) {
		if w.Map != m {
			*w = w.under(m)
			w.Next = nil
		}
		w.Maps = maps
	}, func(err error) { done <- err })
	return <-done
}

// UpdatePendingMap decides on the record of the cluster map that is to follow the one in force: it has no
// key, and is forgotten when another map is. decide and done are as those of [Journal.Apply].
func (j *Journal) UpdatePendingMap(decide func(events.Record) (events.Record, bool), done func(error)) {
	j.note(func(w *Ownership) {
		var current events.Record
		if w.Next != nil {
			current = events.Record{Version: w.Next.Version, Value: w.Next.Map}
		}
		if next, write := decide(current); write {
			w.Next = &nextMap{next.Version, slices.Clone(next.Value)}
		}
	}, done)
}

// note queues a change of what the log says of itself.
func (j *Journal) note(change func(*Ownership), done func(error)) {
	if !j.queue.push(request{note: change, done: done}) {
		done(events.ErrStopped)
	}
}

// note writes what the log says of itself once for all requests that change what it says, and returns the
// others.
func (c *committer) note(requests []request) []request {
	var notes []request
	requests = slices.DeleteFunc(requests, func(r request) bool {
		if r.note != nil {
			notes = append(notes, r)
		}
		return r.note != nil
	})
	if len(notes) == 0 {
		return requests
	}
	err := c.writeNotes(notes)
	for _, r := range notes {
		r.done(err)
	}
	return requests
}

func (c *committer) writeNotes(notes []request) error {
	if err := c.begin(); err != nil { // another node's file may have the name now
		return err
	}
	return c.judge(c.journal.say(func(w *Ownership) {
		for _, r := range notes {
			r.note(w)
		}
	}))
}
