package store

import (
	"bytes"
	"fmt"

	"dht/events"
	"dht/events/util/times"
)

// copyPage is how many records are copied at once.
const copyPage = 256

// Owner returns the journal's metadata, which includes the node that owns it.
func (j *Journal) Owner() Ownership { return *j.owner.Load() }

// Copy copies all records and metadata to an empty journal, and verifies the copy. from must not be written to
// meanwhile. It returns the number of records, including tombstones.
func Copy(from, to *Journal) (n int, err error) {
	switch there, _, err := to.Scan(nil, 1); {
	case err != nil:
		return 0, fmt.Errorf("check that %s is empty: %w", to.Name(), err)
	case len(there) > 0:
		return 0, fmt.Errorf("%w: %s has records already", events.ErrRefused, to.Name())
	}

	n, err = from.pages(to.putAll)
	if err != nil {
		return n, fmt.Errorf("copy %s to %s: %w", from.Name(), to.Name(), err)
	}

	// Copy the metadata as it is, except for End, the end of the log, which refers to each journal's own segments.
	meta := from.Owner()
	// The newest write may have been a delete whose tombstone is gone. The copy is no older for that.
	meta.Origin.Confirmed = times.Later(meta.Origin.Confirmed, from.Newest())
	err = to.noteAndWait(func(o *Ownership) {
		meta.End = o.End
		*o = meta
	})
	if err != nil {
		return n, fmt.Errorf("copy the journal's metadata to %s: %w", to.Name(), err)
	}

	there, err := from.pages(to.compare)
	if err == nil && there != n {
		err = fmt.Errorf("%w: copied %d records, then found %d", events.ErrInternal, n, there)
	}
	if err != nil {
		return n, fmt.Errorf("compare %s with %s: %w", to.Name(), from.Name(), err)
	}
	return n, nil
}

// pages calls each with all records and their values, copyPage at a time. It returns the number of records.
func (j *Journal) pages(each func([]events.Record) error) (n int, err error) {
	var after []byte
	for more := true; more; {
		var records []events.Record
		if records, more, err = j.Scan(after, copyPage); err != nil {
			return n, err
		}
		// Scan leaves out the values.
		for i := range records {
			after = records[i].Key
			records[i], err = j.Get(records[i].Key)
			if err != nil {
				return n, err
			}
		}
		if err := each(records); err != nil {
			return n, err
		}
		n += len(records)
	}
	return n, nil
}

// putAll writes records as they are.
func (j *Journal) putAll(records []events.Record) error {
	changes := make([]events.Change, len(records))
	for i, r := range records {
		changes[i] = events.Change{Key: r.Key, Blind: true,
			Decide: func(events.Record) (events.Record, bool) { return r, true }}
	}
	done := make(chan error, 1)
	j.Apply(changes, func(err error) { done <- err })
	return <-done
}

// compare checks that j holds identical records.
func (j *Journal) compare(records []events.Record) error {
	for _, want := range records {
		got, err := j.Get(want.Key)
		if err != nil {
			return err
		}
		if !bytes.Equal(got.Value, want.Value) || got.Version != want.Version || got.Written != want.Written ||
			got.Expires != want.Expires || got.Deleted != want.Deleted {
			return fmt.Errorf("%w: %q differs from the original", events.ErrCorrupt, want.Key)
		}
	}
	return nil
}
