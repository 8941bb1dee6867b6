package command

import (
	"bytes"
	"fmt"

	"dht/events"
	"dht/events/collection"
)

const errWrongType Error = "WRONGTYPE Operation against a key holding the wrong kind of value"

// FullError aborts a transaction that would grow a collection beyond [collection.MaxSize]. Programs do not expect an
// insert to fail, so the commands around it must not commit without it.
type FullError struct {
	Key []byte
}

func (e *FullError) Error() string { return e.Unwrap().Error() }

// Unwrap returns the reply for the client.
func (e *FullError) Unwrap() error {
	return limitError(fmt.Sprintf("a hash, set or sorted set is at most %d KiB long: "+
		"remove elements, or spread them over several keys", collection.MaxSize>>10))
}

// limitError looks like [events.ErrTooLarge] to the client. It does not wrap that error, because the transaction
// would then be retried in parts.
func limitError(text string) error {
	return Error(events.ErrTooLarge.RESPWord() + " " + text + "; nothing was done")
}

// maxCodecBytes bounds how long one transaction can occupy its keys by decoding and encoding collections.
const maxCodecBytes = 1 << 30

// Codec decodes and encodes the collections of one attempt of a transaction. It remembers the last one, because
// consecutive commands tend to use the same key. The zero value is ready to use.
type Codec struct {
	Bytes int // decoded and encoded so far

	last   *collection.Collection
	value  []byte // the stored form of last
	writes int    // last.Writes() when value was current
}

func (c *Codec) decode(value []byte) (*collection.Collection, bool) {
	if c.last != nil && c.last.Writes() == c.writes && bytes.Equal(value, c.value) {
		return c.last, true
	}
	c.Bytes += len(value)
	decoded, ok := collection.Decode(value)
	if ok {
		c.remember(decoded, value)
	}
	return decoded, ok
}

func (c *Codec) encode(opened openCollection) []byte {
	const expectedGrowth = 128
	value := opened.Append(make([]byte, 0, opened.oldSize+expectedGrowth))
	c.Bytes += len(value)
	c.remember(opened.Collection, value)
	return value
}

func (c *Codec) remember(decoded *collection.Collection, value []byte) {
	c.last = decoded
	c.value = value
	c.writes = decoded.Writes()
}

// decode is like [collection.Decode], but counts against the limit of the current transaction.
func (env *Env) decode(value []byte) (*collection.Collection, bool) {
	view := env.View()
	if view == nil {
		return collection.Decode(value)
	}
	if env.Codec.Bytes > maxCodecBytes {
		view.Abort(limitError("the transaction has too many commands on large collections: " +
			"pass several elements to each command"))
	}
	return env.Codec.decode(value)
}

// kindOf returns the type of a stored value.
func (env *Env) kindOf(value []byte) collection.Kind {
	if decoded, ok := env.decode(value); ok {
		return decoded.Kind()
	}
	return collection.String
}

// collectionIn returns the collection that a get has found. An absent key is an empty collection. Within a
// transaction, keys with equal values may share the result until it changes.
func (env *Env) collectionIn(a events.Answer, kind collection.Kind) (*collection.Collection, error) {
	if a.Status != events.StatusFound {
		return collection.New(kind), nil
	}
	decoded, ok := env.decode(a.Value)
	if !ok || decoded.Kind() != kind {
		return nil, errWrongType
	}
	return decoded, nil
}

// inspect calls reply with the collection that [beginGet] has requested.
func (env *Env) inspect(c *Call, kind collection.Kind, reply func(*collection.Collection) error) error {
	a, err := env.Outcome(c.First)
	if err != nil {
		return err
	}
	found, err := env.collectionIn(a, kind)
	if err != nil {
		return err
	}
	return reply(found)
}

// edit atomically applies change to the collection at the command's key. change writes the reply, and runs again after
// a conflict. If it fails, its changes and its reply are discarded.
func (env *Env) edit(c *Call, kind collection.Kind, change func(*collection.Collection) error) error {
	return env.Host.Atomically(c, c.Args[1:2], func() error {
		opened, err := env.open(c.Args[1], kind)
		if err != nil {
			return err
		}
		begun := len(env.Out.Buf) // a transaction never flushes
		err = change(opened.Collection)
		if err == nil {
			err = env.save(opened)
		}
		if err != nil {
			env.Out.Buf = env.Out.Buf[:begun]
		}
		return err
	})
}

// openCollection is a collection together with its state when it was read.
type openCollection struct {
	*collection.Collection
	key       []byte
	oldSize   int
	oldLen    int
	oldWrites int
}

// open reads the collection at key.
func (env *Env) open(key []byte, kind collection.Kind) (openCollection, error) {
	a, err := env.do(events.OpGet, events.Request{Key: key})
	if err != nil {
		return openCollection{}, err
	}
	found, err := env.collectionIn(a, kind)
	if err != nil {
		return openCollection{}, err
	}
	return openCollection{Collection: found, key: key, oldSize: len(a.Value), oldLen: found.Len(),
		oldWrites: found.Writes()}, nil
}

// save writes a changed collection in the current transaction. The key keeps its TTL, and is deleted with its last
// element.
func (env *Env) save(opened openCollection) error {
	if opened.Writes() == opened.oldWrites {
		return nil
	}
	if opened.Len() == 0 {
		_, err := env.do(events.OpDelete, events.Request{Key: opened.key})
		return err
	}
	value := env.Codec.encode(opened)
	grows := len(value) > opened.oldSize && opened.Len() >= opened.oldLen
	if grows && len(value) > collection.MaxSize {
		err := &FullError{Key: opened.key}
		env.View().Abort(err)
		return err
	}
	r := events.Request{Key: opened.key, Value: value, Update: events.UpdateSet, Keep: true}
	_, err := env.do(events.OpUpdate, r)
	return err
}
