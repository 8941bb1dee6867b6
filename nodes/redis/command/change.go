package command

import (
	"math/big"
	"strings"

	"dht/events"
	"dht/events/collection"
	"dht/nodes/tcp/resp"
	"dht/nodes/txn"
)

// This file has the string commands that compute a new value from the current one in a transaction, such as SETRANGE
// and INCRBYFLOAT, and the subcommands of OBJECT and MEMORY.

// modify atomically replaces the value of the command's key with the result of change, and then calls reply. The key
// keeps its expiry time. If change returns nil, nothing is written. It refuses a collection.
func (env *Env) modify(c *Call, change func(current []byte) (next []byte, err error), reply func()) error {
	return env.Executor.Atomically(c, c.Args[1:2], func() error {
		current, err := env.do(events.OpGet, events.Request{Key: c.Args[1]})
		if err != nil {
			return err
		}
		if env.kindOf(current.Value) != collection.String {
			return errWrongType
		}

		next, err := change(valueOrNil(current))
		if err == nil && next != nil {
			_, err = env.do(events.OpUpdate, events.Request{Key: c.Args[1], Value: next, Update: events.UpdateSet, Keep: true})
		}

		if err == nil {
			reply()
		}
		return err
	})
}

// readCurrent reads key from a majority of its owners. A compare-and-swap based on a stale value could never succeed.
func (env *Env) readCurrent(key []byte) (events.Answer, error) {
	defer func(level events.Level) { env.Level = level }(env.Level)
	env.Level = txn.ReadLevel(env.Level)
	return env.do(events.OpGet, events.Request{Key: key})
}

// padded returns a copy of value, padded with zeros to at least size bytes.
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

	part := c.Args[3]
	size := 0
	return env.modify(c, func(current []byte) (next []byte, err error) {
		size = len(current)
		if len(part) == 0 {
			return nil, nil
		}
		// The offset is capped so that the sum cannot overflow. It is then still too large for padded.
		if next, err = padded(current, min(offset, events.MaxValue)+int64(len(part))); err != nil {
			return nil, err
		}
		copy(next[offset:], part)
		size = len(next)
		return next, nil
	}, func() { env.Out.Int(int64(size)) })
}

func replyIncrByFloat(env *Env, c *Call) error {
	by, err := parseFloat(c.Args[2])
	if err != nil {
		return err
	}
	var sum []byte
	return env.modify(c, func(current []byte) (next []byte, err error) {
		sum, err = addFloat(current, by)
		return sum, err
	}, func() { env.Out.Bulk(sum) })
}

// replyFound calls reply if the key exists, and otherwise writes null.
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

// maxEmbedded is the length of the longest value that Redis encodes as embstr.
const maxEmbedded = 44

// replyEncoding implements OBJECT ENCODING. dht does not use Redis's encodings, so it names one that Redis could use
// for such a value.
func replyEncoding(env *Env, c *Call) error {
	return env.replyFound(c, func(a events.Answer) error {
		kind := env.kindOf(a.Value)
		switch _, err := ParseInt(a.Value); {
		case kind == collection.Set:
			env.Out.Text("hashtable")
		case kind != collection.String:
			env.Out.Text("listpack")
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

// replyIdleTime refuses OBJECT IDLETIME, as Redis does under an LFU policy. Reads leave no trace, so a key that is in
// use would look idle.
func replyIdleTime(env *Env, c *Call) error {
	return env.replyFound(c, func(events.Answer) error {
		return Error("ERR idle time is not tracked: to remove unused keys, give them a TTL, and read them with GETEX")
	})
}

func replyFreq(env *Env, c *Call) error {
	return env.replyFound(c, func(events.Answer) error {
		return Error("ERR An LFU maxmemory policy is not selected, access frequency not tracked. " +
			"Please note that when switching between policies at runtime LRU and LFU data " +
			"will take some time to adjust.")
	})
}

func replyRefCount(env *Env, c *Call) error {
	return env.replyFound(c, func(events.Answer) error {
		env.Out.Int(1)
		return nil
	})
}

// entrySize is the approximate memory overhead of a key, in bytes.
const entrySize = 48

// replyUsage implements MEMORY USAGE. SAMPLES is checked and ignored.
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

// INCRBYFLOAT matches Redis on x86: the precision and range of a long double, and 17 decimal places.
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

// parseFloat parses a decimal number or infinity.
func parseFloat(text []byte) (*big.Float, error) {
	// Recognize "inf" and "infinity" in any case, after at most one sign. The first 16 bytes are enough for that.
	word := strings.ToLower(strings.TrimLeft(string(text[:min(len(text), 16)]), "+-"))
	if (word == "inf" || word == "infinity") && len(text)-len(word) <= 1 {
		return new(big.Float).SetInf(text[0] == '-'), nil
	}

	// big.ParseFloat accepts more forms than these characters can spell, such as a binary exponent.
	if strings.Trim(string(text), floatAlphabet) != "" || len(text) > maxFloatLen {
		return nil, errNotFloat
	}

	f, _, err := big.ParseFloat(string(text), 10, floatPrecision, big.ToNearestEven)
	if err != nil || f.IsInf() || f.MantExp(nil) > maxExponent {
		return nil, errNotFloat
	}
	return f, nil
}

// addFloat returns the formatted sum of value and by. A nil value counts as 0.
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

	// Print without an exponent and without trailing zeros, so that 3.50 is "3.5" and 3.0 is "3".
	text := sum.Text('f', floatDigits)
	text = strings.TrimRight(strings.TrimRight(text, "0"), ".")
	if text == "" || text == "-0" || text == "-" {
		text = "0"
	}
	return []byte(text), nil
}
