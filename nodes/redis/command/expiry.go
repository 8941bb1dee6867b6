package command

import (
	"fmt"
	"math"
	"strings"

	"dht/events"
)

// This file has the options and commands that set or read a key's expiry time. In their names, a leading P means
// milliseconds instead of seconds, and a trailing AT means a Unix time instead of a TTL.

// expiry is an absolute expiry time, with the TTL that it was computed from, if any.
type expiry struct{ at, ttl int64 } // Unix milliseconds, milliseconds

// apply returns r with this expiry. An owner prefers the TTL, which does not depend on this node's clock.
func (e expiry) apply(r events.Request) events.Request {
	r.Expires = e.at
	r.TTL = e.ttl
	return r
}

// setOptions are the options of SET and GETEX.
type setOptions struct {
	condition    events.Condition
	expiryOption string // EX, PX, EXAT or PXAT, if one was given
	expiryArg    []byte // the argument of expiryOption
	expires      expiry // computed from the two
	keepTTL      bool
	persist      bool
	returnOld    bool
}

func (env *Env) parseSet(args [][]byte) (o setOptions, err error) {
	for i := 3; i < len(args); i++ {
		word := strings.ToUpper(string(args[i]))
		switch {
		case word == "NX" && o.condition != events.IfPresent:
			o.condition = events.IfAbsent
		case word == "XX" && o.condition != events.IfAbsent:
			o.condition = events.IfPresent
		case word == "GET":
			o.returnOld = true
		case word == "KEEPTTL" && o.expiryOption == "":
			o.keepTTL = true
		default:
			if i, err = o.parseExpiryOption(args, i, word); err != nil {
				return o, err
			}
		}
	}
	return o, env.resolveExpiry(&o, args[0])
}

func (env *Env) parseGetEx(args [][]byte) (o setOptions, err error) {
	for i := 2; i < len(args); i++ {
		word := strings.ToUpper(string(args[i]))
		if word == "PERSIST" && o.expiryOption == "" {
			o.persist = true
			continue
		}
		if i, err = o.parseExpiryOption(args, i, word); err != nil {
			return o, err
		}
	}
	return o, env.resolveExpiry(&o, args[0])
}

// parseExpiryOption parses an option such as EX 10 at args[i], and returns the index of its argument. If the same
// option is repeated, the last one wins.
func (o *setOptions) parseExpiryOption(args [][]byte, i int, word string) (int, error) {
	known := word == "EX" || word == "PX" || word == "EXAT" || word == "PXAT"
	otherExpiry := o.expiryOption != "" && o.expiryOption != word
	conflicts := otherExpiry || o.keepTTL || o.persist
	if !known || conflicts || i+1 == len(args) {
		return i, ErrSyntax
	}
	o.expiryOption = word
	o.expiryArg = args[i+1]
	return i + 1, nil
}

// resolveExpiry computes o.expires. It runs after all options are parsed, so that syntax errors take precedence.
func (env *Env) resolveExpiry(o *setOptions, command []byte) (err error) {
	if o.expiryOption != "" {
		format := timeFormat{seconds: o.expiryOption[0] == 'E', absolute: strings.HasSuffix(o.expiryOption, "AT")}
		o.expires, err = env.parseExpiry(o.expiryArg, format, string(command))
	}
	return err
}

// timeFormat is how a command states an expiry: in seconds or milliseconds, and as an absolute Unix time or a TTL.
type timeFormat struct{ seconds, absolute bool }

// parseExpiry parses a TTL or an expiry time, which must be positive.
func (env *Env) parseExpiry(arg []byte, format timeFormat, command string) (expiry, error) {
	n, err := ParseInt(arg)
	if err != nil {
		return expiry{}, err
	}
	e, ok := env.toExpiry(n, format)
	if n <= 0 || !ok {
		return expiry{}, invalidExpiry(command)
	}
	return e, nil
}

func invalidExpiry(command string) error {
	return Error(fmt.Sprintf("ERR invalid expire time in '%s' command", strings.ToLower(command)))
}

// toExpiry converts a client's TTL or Unix time to an expiry. ok is false on overflow.
func (env *Env) toExpiry(n int64, format timeFormat) (e expiry, ok bool) {
	if format.seconds {
		if n > math.MaxInt64/1000 || n < math.MinInt64/1000 {
			return e, false
		}
		n *= 1000
	}

	if format.absolute {
		return expiry{at: n}, true
	}

	now := env.expiryNow().UnixMilli()
	return expiry{now + n, max(n, 0)}, n <= math.MaxInt64-now
}

func beginExpire(env *Env, c *Call) error {
	condition, err := expireCondition(c.Args[3:])
	if err != nil {
		return err
	}
	n, err := ParseInt(c.Args[2])
	if err != nil {
		return err
	}

	name := c.Command.Name
	expires, ok := env.toExpiry(n, timeFormat{seconds: name[0] != 'P', absolute: strings.HasSuffix(name, "AT")})
	if !ok {
		return invalidExpiry(name)
	}

	// A TTL of zero or less, which toExpiry has turned into 0, deletes the key. Use the first millisecond of 1970,
	// which has passed on every clock.
	if expires.ttl == 0 && !strings.HasSuffix(name, "AT") {
		expires.at = 1
	}
	expires.at = max(expires.at, 1) // a time in the past deletes the key, but 0 would mean never

	r := events.Request{Key: c.Args[1], Update: events.UpdateTouch, If: condition}
	env.Submit(events.OpUpdate, expires.apply(r))
	return nil
}

// expireCondition parses the options of EXPIRE. NX requires that the key has no expiry time, and XX that it has one. GT
// and LT require that the new time is later or earlier than the current one. A key without an expiry time counts as
// having an infinite TTL, so GT implies XX.
func expireCondition(args [][]byte) (events.Condition, error) {
	var nx, xx, gt, lt bool
	for _, arg := range args {
		switch strings.ToUpper(string(arg)) {
		case "NX":
			nx = true
		case "XX":
			xx = true
		case "GT":
			gt = true
		case "LT":
			lt = true
		default:
			return "", Error("ERR Unsupported option " + string(arg))
		}
	}

	switch {
	case nx && (xx || gt || lt):
		return "", Error("ERR NX and XX, GT or LT options at the same time are not compatible")
	case gt && lt:
		return "", Error("ERR GT and LT options at the same time are not compatible")
	case nx:
		return events.IfLasting, nil
	case gt:
		return events.IfLater, nil
	case lt && xx:
		return events.IfExpiringSooner, nil
	case lt:
		return events.IfSooner, nil
	case xx:
		return events.IfExpiring, nil
	}
	return "", nil
}

func beginPersist(env *Env, c *Call) error {
	env.Submit(events.OpUpdate, events.Request{Key: c.Args[1], Update: events.UpdateTouch, If: events.IfExpiring})
	return nil
}

// replyTTL implements TTL, PTTL, EXPIRETIME and PEXPIRETIME. As in Redis, the reply is -2 for an absent key, and -1 for
// one that does not expire.
func replyTTL(env *Env, c *Call) error {
	a, err := env.Outcome(c.First)
	if err != nil {
		return err
	}

	n := a.Expires
	name := c.Command.Name
	switch {
	case a.Status != events.StatusFound:
		env.Out.Int(-2)
		return nil
	case n == 0:
		env.Out.Int(-1)
		return nil
	case strings.HasSuffix(name, "TTL"):
		n = max(0, n-env.expiryNow().UnixMilli())
	}

	// Round to the nearest second. Adding 500 to n itself could overflow.
	if name[0] != 'P' {
		n = n/1000 + (n%1000+500)/1000
	}
	env.Out.Int(n)
	return nil
}
