package command

import (
	"fmt"
	"math"
	"math/rand/v2"
	"strconv"

	"dht/events/collection"
	"dht/nodes/redis/glob"
	"dht/nodes/tcp/resp"
)

// This file has what the commands for hashes, sets and sorted sets share.

// replyLen returns the implementation of HLEN, SCARD or ZCARD.
func replyLen(kind collection.Kind) func(*Env, *Call) error {
	return func(env *Env, c *Call) error {
		return env.inspect(c, kind, func(all *collection.Collection) error {
			env.Out.Int(int64(all.Len()))
			return nil
		})
	}
}

// elementWriter writes one reply about an element that may be absent.
type elementWriter func(env *Env, e collection.Element, found bool)

// replyLookup returns the implementation of a command that names one element.
func replyLookup(kind collection.Kind, write elementWriter) func(*Env, *Call) error {
	return func(env *Env, c *Call) error {
		return env.inspect(c, kind, func(all *collection.Collection) error {
			e, found := all.Get(c.Args[2])
			write(env, e, found)
			return nil
		})
	}
}

// replyLookups returns the implementation of a command that names several elements.
func replyLookups(kind collection.Kind, write elementWriter) func(*Env, *Call) error {
	return func(env *Env, c *Call) error {
		return env.inspect(c, kind, func(all *collection.Collection) error {
			env.Out.Array(len(c.Args[2:]))
			for _, name := range c.Args[2:] {
				e, found := all.Get(name)
				write(env, e, found)
			}
			return nil
		})
	}
}

func writePresence(env *Env, _ collection.Element, found bool) { WriteFlag(env.Out, found) }

// WriteFlag writes 1 for true, and 0 for false.
func WriteFlag(out *resp.Writer, flag bool) {
	if flag {
		out.Int(1)
	} else {
		out.Int(0)
	}
}

// stream writes one string of a reply that may be too long to buffer.
func (env *Env) stream(text []byte) {
	if env.Executor.Disconnected() {
		return
	}
	env.Executor.Bulk(text)
	_ = env.Executor.FlushIfFull() // a failure disconnects the client
}

func (env *Env) streamNames(elements []collection.Element) {
	for _, e := range elements {
		env.stream(e.Name)
	}
}

// beginPairs begins an array of n pairs, each of which begins with [Env.beginPair]. RESP2 flattens them.
func (env *Env) beginPairs(n int) {
	if env.Out.Proto != 3 {
		n *= 2
	}
	env.Out.Array(n)
}

func (env *Env) beginPair() {
	if env.Out.Proto == 3 {
		env.Out.Array(2)
	}
}

// replyRemove returns the implementation of HDEL, SREM or ZREM.
func replyRemove(kind collection.Kind) func(*Env, *Call) error {
	return func(env *Env, c *Call) error {
		return env.edit(c, kind, func(all *collection.Collection) error {
			env.Out.Int(int64(all.Remove(c.Args[2:]...)))
			return nil
		})
	}
}

// replyScan returns the implementation of HSCAN, SSCAN or ZSCAN. They return all matches at once, as Redis does for a
// small collection.
func replyScan(kind collection.Kind) func(*Env, *Call) error {
	return func(env *Env, c *Call) error {
		if _, err := ParseCursor(c.Args[2]); err != nil {
			return err
		}

		return env.inspect(c, kind, func(all *collection.Collection) error {
			matches, err := scanElements(all, c.Args[3:])
			if err != nil {
				return err
			}

			env.Out.Array(2)
			env.Out.Text("0")
			env.Out.Array(len(matches))
			for _, text := range matches {
				env.stream(text)
			}
			return nil
		})
	}
}

// maxElementPattern bounds the time of a match, which can be the product of the lengths of pattern and name.
const maxElementPattern = 1024

// scanElements returns the names that match, each followed by its value or score.
func scanElements(all *collection.Collection, args [][]byte) (matches [][]byte, err error) {
	if all.Len() == 0 {
		return nil, nil // Redis does not check the options either
	}

	o, err := ParseScanOptions(args)
	switch {
	case err != nil:
		return nil, err
	case o.HasKind:
		return nil, ErrSyntax
	case len(o.Pattern) > maxElementPattern:
		return nil, Error(fmt.Sprintf("ERR the pattern is longer than %d bytes", maxElementPattern))
	}

	for _, e := range all.Elements() {
		if !glob.Match(o.Pattern, e.Name) {
			continue
		}
		matches = append(matches, e.Name)
		switch all.Kind() {
		case collection.Hash:
			matches = append(matches, e.Value)
		case collection.SortedSet:
			matches = append(matches, scannedScore(e.Score))
		}
	}
	return matches, nil
}

// scannedScore formats a score for ZSCAN, in which Redis prints large integers without an exponent.
func scannedScore(score float64) []byte {
	if score == math.Trunc(score) && math.Abs(score) <= 1<<62 {
		return strconv.AppendInt(nil, int64(score), 10)
	}
	return []byte(resp.FormatDouble(score))
}

// parsePopCount parses the optional count of SPOP, ZPOPMIN and ZPOPMAX.
func parsePopCount(args [][]byte) (int64, error) {
	if len(args) == 0 {
		return 1, nil
	}
	if len(args) > 1 {
		return 0, ErrSyntax
	}
	count, err := ParseInt(args[0])
	if err != nil || count < 0 {
		return 0, Error("ERR value is out of range, must be positive")
	}
	return count, nil
}

// maxRepeats limits a negative count of HRANDFIELD and SRANDMEMBER, which the size of the collection does not bound.
const maxRepeats = 100_000

func parseSampleCount(arg []byte) (int64, error) {
	count, err := ParseInt(arg)
	if count < -maxRepeats {
		return 0, Error(fmt.Sprintf("ERR value is out of range, must be at least %d", -maxRepeats))
	}
	return count, err
}

// sample returns up to count distinct random elements. For a negative count it returns -count, which may repeat.
func sample(all *collection.Collection, count int64) (chosen []collection.Element) {
	elements := all.Elements()
	switch {
	case len(elements) == 0, count >= int64(len(elements)):
		return elements
	case count < 0:
		for range -count {
			chosen = append(chosen, elements[rand.IntN(len(elements))])
		}
	default:
		for _, i := range rand.Perm(len(elements))[:count] {
			chosen = append(chosen, elements[i])
		}
	}
	return chosen
}

// replyRandomName implements HRANDFIELD and SRANDMEMBER without a count.
func (env *Env) replyRandomName(c *Call, kind collection.Kind) error {
	return env.inspect(c, kind, func(all *collection.Collection) error {
		if all.Len() == 0 {
			env.Out.Null()
		} else {
			env.streamNames(sample(all, -1))
		}
		return nil
	})
}
