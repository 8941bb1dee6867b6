package command

import (
	"fmt"
	"math/big"
	"math/rand/v2"
	"strings"
	"time"

	"dht/events"
	"dht/nodes/tcp/resp"
	"dht/nodes/txn"
)

// compareAndSwap makes one atomic step of reading a value, deciding, and writing what comes of it: when somebody else has
// written in between, it begins anew. The key keeps its expiry. decide returns nil where nothing is to be written.
func (env *Env) compareAndSwap(key []byte, modify func(current []byte) (next []byte, err error)) error {
	defer env.Keyspace.Reset()
	const maxBackoff = time.Millisecond
	for start := time.Now(); time.Since(start) < env.Timeout; {
		env.Keyspace.Reset()
		current, err := env.readCurrent(key)
		if err != nil {
			return err
		}
		next, err := modify(current.Value)
		if err != nil || next == nil {
			return err
		}
		done, err := env.replaceIfUnchanged(key, next, &current, events.Request{Keep: true})
		if err != nil || done {
			return err
		}
		time.Sleep(rand.N(maxBackoff)) // of those who meet, one is done each time
	}
	return fmt.Errorf("%w: others write %q all the time; nothing was done", events.ErrBusy, key)
}

// readCurrent is what more than half of the owners know of a key: an older value could never be replaced.
func (env *Env) readCurrent(key []byte) (events.Answer, error) {
	defer func(level events.Level) { env.Level = level }(env.Level)
	env.Level = txn.ReadLevel(env.Level)
	a, err := env.do(events.OpGet, events.Request{Key: key})
	if a.Status != events.StatusFound {
		a.Value = nil
	}
	return a, err
}

// replaceIfUnchanged writes a value in place of what stood, with the expiry that r says. It reports false where something else
// stands by now.
func (env *Env) replaceIfUnchanged(key, value []byte, expected *events.Answer, r events.Request) (done bool, err error) {
	r.Key, r.Value, r.Update, r.If = key, value, events.UpdateSet, events.IfAbsent
	if expected.Status == events.StatusFound {
		r.If, r.Before = events.IfVersion, expected.Version
	}
	a, err := env.do(events.OpUpdate, r)
	return a.Status == events.StatusStored, err
}

// padded is a copy of value that has at least size bytes, zeros behind the others.
func padded(value []byte, size int64) ([]byte, error) {
	if size > events.MaxValue {
		return nil, Error("ERR string exceeds maximum allowed size (proto-max-bulk-len)")
	}
	next := make([]byte, max(int(size), len(value)))
	copy(next, value)
	return next, nil
}

func replySetRange(env *Env, c *Call) error {
	offset, err := ParseInt(c.Args[2])
	if err != nil {
		return err
	}
	if offset < 0 {
		return Error("ERR offset is out of range")
	}
	part, size := c.Args[3], 0
	err = env.compareAndSwap(c.Args[1], func(current []byte) (next []byte, err error) {
		if size = len(current); len(part) == 0 {
			return nil, nil
		}
		if next, err = padded(current, min(offset, events.MaxValue)+int64(len(part))); err != nil {
			return nil, err
		}
		copy(next[offset:], part)
		size = len(next)
		return next, nil
	})
	if err == nil {
		env.Out.Int(int64(size))
	}
	return err
}

func replyIncrByFloat(env *Env, c *Call) error {
	by, err := parseFloat(c.Args[2])
	if err != nil {
		return err
	}
	var sum []byte
	err = env.compareAndSwap(c.Args[1], func(current []byte) (next []byte, err error) {
		sum, err = addFloat(current, by)
		return sum, err
	})
	if err == nil {
		env.Out.Bulk(sum)
	}
	return err
}

func beginGetSubKey(env *Env, c *Call) error {
	env.Submit(events.OpGet, events.Request{Key: c.Args[2]})
	return nil
}

func beginHeadSubKey(env *Env, c *Call) error {
	env.Submit(events.OpGet, events.Request{Key: c.Args[2], Head: true})
	return nil
}

// replyFound answers null where there is no such key.
func (env *Env) replyFound(c *Call, reply func(events.Answer) error) error {
	a, err := env.Outcome(c.First)
	switch {
	case err != nil:
		return err
	case a.Status != events.StatusFound:
		env.Out.Null()
		return nil
	}
	return reply(a)
}

// maxEmbedded is the longest value that Redis keeps in one piece with its key.
const maxEmbedded = 44

func replyEncoding(env *Env, c *Call) error {
	return env.replyFound(c, func(a events.Answer) error {
		switch _, err := ParseInt(a.Value); {
		case err == nil:
			env.Out.Text("int")
		case len(a.Value) <= maxEmbedded:
			env.Out.Text("embstr")
		default:
			env.Out.Text("raw")
		}
		return nil
	})
}

func replyIdleTime(env *Env, c *Call) error {
	return env.replyFound(c, func(a events.Answer) error {
		env.Out.Int(max(0, int64(env.Node.Clock.Now().Sub(a.Version.Time()).Seconds())))
		return nil
	})
}

func replyFreq(env *Env, c *Call) error {
	return env.replyFound(c, func(events.Answer) error {
		return Error("ERR An LFU maxmemory policy is not selected, access frequency not tracked. " +
			"Please note that when switching between policies at runtime LRU and LFU data will take some time to adjust.")
	})
}

func replyRefCount(env *Env, c *Call) error {
	return env.replyFound(c, func(events.Answer) error {
		env.Out.Int(1)
		return nil
	})
}

// entrySize is about what a node keeps of a key beside its bytes and those of the value.
const entrySize = 48

func replyUsage(env *Env, c *Call) error {
	if more := c.Args[3:]; len(more) > 0 {
		if len(more) != 2 || !resp.Is(more[0], "SAMPLES") {
			return ErrSyntax
		}
		if n, err := ParseInt(more[1]); err != nil || n < 0 {
			return ErrNotInteger
		}
	}
	return env.replyFound(c, func(a events.Answer) error {
		env.Out.Int(int64(entrySize+len(c.Args[2])) + a.Bytes)
		return nil
	})
}

// INCRBYFLOAT reckons as Redis does on most machines: with the 64 bits of precision and the range of the processor's
// longest floating point number, and 17 digits behind the point.
const (
	floatPrecision = 64
	maxExponent    = 16384
	floatDigits    = 17
)

const (
	errNotFloat   Error = "ERR value is not a valid float"
	errNotFinite  Error = "ERR increment would produce NaN or Infinity"
	maxFloatLen         = 5 << 10 // digits
	floatAlphabet       = "0123456789+-.eE"
)

// parseFloat reads a number; infinity is one.
func parseFloat(text []byte) (*big.Float, error) {
	word := strings.ToLower(strings.TrimLeft(string(text[:min(len(text), 16)]), "+-"))
	if (word == "inf" || word == "infinity") && len(text)-len(word) <= 1 {
		return new(big.Float).SetInf(text[0] == '-'), nil
	}
	if strings.Trim(string(text), floatAlphabet) != "" || len(text) > maxFloatLen {
		return nil, errNotFloat
	}
	f, _, err := big.ParseFloat(string(text), 10, floatPrecision, big.ToNearestEven)
	if err != nil || f.IsInf() || f.MantExp(nil) > maxExponent {
		return nil, errNotFloat
	}
	return f, nil
}

// addFloat adds to the number that a value is; nil is 0.
func addFloat(value []byte, by *big.Float) ([]byte, error) {
	sum := new(big.Float).SetPrec(floatPrecision)
	if value != nil {
		number, err := parseFloat(value)
		if err != nil {
			return nil, err
		}
		sum.Set(number)
	}
	if sum.IsInf() || by.IsInf() || sum.Add(sum, by).MantExp(nil) > maxExponent {
		return nil, errNotFinite
	}
	text := sum.Text('f', floatDigits)
	text = strings.TrimRight(strings.TrimRight(text, "0"), ".")
	if text == "" || text == "-0" || text == "-" {
		text = "0"
	}
	return []byte(text), nil
}
