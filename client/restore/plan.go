// Package restore sets keys back to the values that they had at an earlier time. [Prepare] computes the changes from
// the cluster's history, and [Plan.Apply] writes them. Both require an admin with access to all keys.
package restore

import (
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"maps"
	"os"
	"slices"
	"time"

	"dht/client"
	"dht/events"
)

// Options select what to restore. Without Keys and Prefix, that is every key.
type Options struct {
	Keys     [][]byte // if not empty, only these keys
	Prefix   []byte   // otherwise, the keys with this prefix
	Delete   bool     // delete the keys that did not exist at the time
	Expiring bool     // include keys that had or have a TTL, with their original expiry times
	Progress func()   // if not nil, Prepare calls it for each record that it reads, and never concurrently

	// The remaining fields, if they are not zero, spare keys. See [Plan.UndoOptions] and [Plan.ResumeOptions].

	UnchangedSince time.Time // spare the keys that were written or deleted after this time
	RestoredTo     time.Time // spare the keys that are not as a restore to this time would leave them
	Only           []Action  // spare the keys that need another action; listing [Delete] implies the option Delete
}

func (o Options) selection() client.DumpAtOptions {
	return client.DumpAtOptions{Keys: o.Keys, Prefix: o.Prefix, Progress: o.Progress}
}

// Action is what a restore does to one key.
type Action string

// The actions of a [Step].
const (
	Recreate Action = "recreate"
	Change   Action = "change"
	Delete   Action = "delete"
)

// Step is one write of a [Plan].
type Step struct {
	Key    []byte
	Action Action

	version events.Version // the current one
	expires int64
	size    int // of the value
}

// Plan is the difference between the past and the present. It holds the past values, because its own writes may trim
// the history. Long plans use a private temporary file, which [Plan.Close] removes.
type Plan struct {
	Unchanged int // keys that already have their past value
	Newer     int // keys that stay without [Options.Delete]
	Expiring  int // keys that are skipped without [Options.Expiring]
	Expired   int // keys that are skipped because their past value has expired since

	// Spared lists the keys that are skipped because of [Options.UnchangedSince], [Options.RestoredTo] or [Options.Only].
	Spared [][]byte

	// Uncertain, if not nil, names the keys that are skipped because their past values cannot be determined.
	Uncertain *client.UncertainError

	options  Options
	to       time.Time
	prepared time.Time // before the current values were read
	guard    guard

	client *client.Client
	steps  []Step
	file   *os.File     // the values of the first steps; nil until buffer overflows
	buffer bytes.Buffer // those of the rest
}

// state describes a value without holding it. It is zero for a key that does not exist.
type state struct {
	version events.Version
	expires int64
	sum     [sha256.Size]byte
}

// Prepare plans a restore to a time on the cluster's clock, and changes nothing. Errors are those of
// [client.Client.DumpAt] and [client.Client.Dump]. The caller must close the plan.
func Prepare(ctx context.Context, c *client.Client, to time.Time, o Options) (*Plan, error) {
	now, err := c.Checkpoint(ctx)
	if err != nil {
		return nil, err
	}
	present, err := readPresent(ctx, c, o)
	if err != nil {
		return nil, fmt.Errorf("read the current values: %w", err)
	}
	p := &Plan{client: c, options: o, to: to, prepared: now}
	if p.guard, err = readGuard(ctx, c, o); err != nil {
		return nil, err
	}
	for item, err := range c.DumpAt(ctx, to, o.selection()) {
		var uncertain *client.UncertainError
		if errors.As(err, &uncertain) {
			for _, key := range uncertain.Keys {
				p.addUncertain(key, uncertain.Cause)
				delete(present, string(key))
			}
			break
		}
		if err == nil {
			err = p.compare(item, present[string(item.Key)])
		}
		if err != nil {
			p.Close()
			return nil, err
		}
		delete(present, string(item.Key))
	}
	for _, key := range slices.Sorted(maps.Keys(present)) {
		switch current := present[key]; {
		case !o.Delete && !slices.Contains(o.Only, Delete):
			p.Newer++
		case current.expires != 0 && !o.Expiring:
			p.Expiring++
		default:
			p.add(Step{Key: []byte(key), Action: Delete, version: current.version}, current)
		}
	}
	return p, nil
}

func readPresent(ctx context.Context, c *client.Client, o Options) (map[string]state, error) {
	present := map[string]state{}
	if len(o.Keys) > 0 {
		for i, r := range c.GetMany(ctx, o.Keys) {
			if r.Err == nil {
				present[string(o.Keys[i])] = state{r.Version, r.Expires, sha256.Sum256(r.Value)}
			} else if !errors.Is(r.Err, events.ErrNotFound) {
				return nil, fmt.Errorf("%.64q: %w", o.Keys[i], r.Err)
			}
		}
		return present, nil
	}
	for item, err := range c.Dump(ctx, "", o.Prefix) {
		if err != nil {
			return nil, err
		}
		present[string(item.Key)] = state{item.Version, item.Expires, sha256.Sum256(item.Value)}
		if o.Progress != nil {
			o.Progress()
		}
	}
	return present, nil
}

// compare plans for a key that existed in the past.
func (p *Plan) compare(past client.Item, current state) error {
	switch {
	case past.Expires == current.expires && sha256.Sum256(past.Value) == current.sum:
		p.Unchanged++
	case past.Expires != 0 && past.Expires <= p.prepared.UnixMilli():
		p.Expired++
	case (past.Expires != 0 || current.expires != 0) && !p.options.Expiring:
		p.Expiring++
	default:
		s := Step{Key: past.Key, Action: Change, version: current.version, expires: past.Expires, size: len(past.Value)}
		if current.version.IsZero() {
			s.Action = Recreate
		}
		if !p.add(s, current) {
			return nil
		}
		if err := p.save(past.Value); err != nil {
			return fmt.Errorf("save the past values: %w; set TMPDIR to a directory with enough space", err)
		}
	}
	return nil
}

// add adds a step unless its key must be left alone, and reports whether it did.
func (p *Plan) add(s Step, current state) bool {
	switch spared, err := p.guard.spares(s, current); {
	case err != nil:
		p.addUncertain(s.Key, err)
	case spared:
		p.Spared = append(p.Spared, s.Key)
	default:
		p.steps = append(p.steps, s)
		return true
	}
	return false
}

func (p *Plan) addUncertain(key []byte, cause error) {
	if p.Uncertain == nil {
		p.Uncertain = &client.UncertainError{Cause: cause}
	}
	p.Uncertain.Keys = append(p.Uncertain.Keys, key)
}

func (p *Plan) save(value []byte) (err error) {
	const maxBuffer = 4 << 20
	if p.buffer.Write(value); p.buffer.Len() < maxBuffer {
		return nil
	}
	if p.file == nil {
		if p.file, err = os.CreateTemp("", "dht-restore-"); err != nil {
			return err
		}
		_ = os.Remove(p.file.Name()) // so that a crash leaves no values behind; Windows refuses
	}
	_, err = p.buffer.WriteTo(p.file)
	return err
}

// Steps returns the planned writes in key order, followed by the deletes. The caller must not modify them.
func (p *Plan) Steps() []Step { return p.steps }

// Close releases the past values. It is idempotent.
func (p *Plan) Close() {
	if p.file != nil && p.file.Close() == nil {
		_ = os.Remove(p.file.Name())
	}
}
