package command

import (
	"bytes"
	"cmp"
	"errors"
	"slices"
	"sort"
	"strconv"
	"strings"

	"dht/events/collection"
)

// rangeUnit says what the two bounds of a range in a sorted set refer to.
type rangeUnit int

const (
	byRank rangeUnit = iota
	byScore
	byName
)

// rangeQuery holds the options of ZRANGE and its relatives.
type rangeQuery struct {
	unit       rangeUnit
	reverse    bool
	withScores bool
	offset     int64
	count      int64 // negative: all
}

// selector returns the part of a sorted set that lies in a range, in ascending order.
type selector func(members []collection.Element) []collection.Element

// replyZRange returns the implementation of a command that lists a range. preset has the options that the command's
// name implies, such as byScore for ZRANGEBYSCORE.
func replyZRange(preset rangeQuery) func(*Env, *Call) error {
	return func(env *Env, c *Call) error {
		q := preset
		if err := q.parseOptions(c.Args[4:], c.Command.Name == "ZRANGE"); err != nil {
			return err
		}
		within, err := q.parseRange(c.Args[2], c.Args[3])
		if err != nil {
			return err
		}

		return env.inspect(c, collection.SortedSet, func(set *collection.Collection) error {
			members := q.page(within(set.Elements()))
			if q.withScores {
				env.writeScored(members)
			} else {
				env.Out.Array(len(members))
				env.streamNames(members)
			}
			return nil
		})
	}
}

func replyZCount(env *Env, c *Call) error {
	q := rangeQuery{unit: byScore}
	within, err := q.parseRange(c.Args[2], c.Args[3])
	if err != nil {
		return err
	}
	return env.inspect(c, collection.SortedSet, func(set *collection.Collection) error {
		env.Out.Int(int64(len(within(set.Elements()))))
		return nil
	})
}

// replyZRemRange returns the implementation of a command that removes a range.
func replyZRemRange(unit rangeUnit) func(*Env, *Call) error {
	return func(env *Env, c *Call) error {
		q := rangeQuery{unit: unit}
		within, err := q.parseRange(c.Args[2], c.Args[3])
		if err != nil {
			return err
		}
		return env.edit(c, collection.SortedSet, func(set *collection.Collection) error {
			names := collection.Names(within(set.Elements()))
			env.Out.Int(int64(set.Remove(names...)))
			return nil
		})
	}
}

// parseOptions parses what follows the bounds. general is set for ZRANGE, which alone may choose its unit and
// direction.
func (q *rangeQuery) parseOptions(args [][]byte, general bool) error {
	q.count = -1
	for i := 0; i < len(args); i++ {
		switch word := strings.ToUpper(string(args[i])); {
		case word == "WITHSCORES":
			q.withScores = true
		case word == "LIMIT" && i+2 < len(args):
			var errOffset, errCount error
			q.offset, errOffset = ParseInt(args[i+1])
			q.count, errCount = ParseInt(args[i+2])
			if err := cmp.Or(errOffset, errCount); err != nil {
				return err
			}
			i += 2
		case word == "REV" && general && !q.reverse:
			q.reverse = true
		case word == "BYSCORE" && general && q.unit == byRank:
			q.unit = byScore
		case word == "BYLEX" && general && q.unit == byRank:
			q.unit = byName
		default:
			return ErrSyntax
		}
	}

	switch {
	case q.unit == byName && q.withScores:
		return ErrSyntax + ", WITHSCORES not supported in combination with BYLEX"
	case q.unit == byRank && q.count != -1:
		return ErrSyntax + ", LIMIT is only supported in combination with either BYSCORE or BYLEX"
	case q.unit == byRank:
		q.offset = 0 // Redis accepts and ignores LIMIT n -1
	}
	return nil
}

// page applies the direction, the offset and the count. It does not modify members.
func (q *rangeQuery) page(members []collection.Element) []collection.Element {
	if q.offset < 0 || q.offset >= int64(len(members)) {
		return nil
	}
	if q.reverse {
		members = slices.Clone(members)
		slices.Reverse(members)
	}
	members = members[q.offset:]
	if q.count >= 0 && q.count < int64(len(members)) {
		members = members[:q.count]
	}
	return members
}

// parseRange parses the two bounds. They are in the direction of the query: if it is reversed, start is the high end.
func (q *rangeQuery) parseRange(start, stop []byte) (selector, error) {
	if q.unit == byRank {
		return parseRanks(start, stop, q.reverse)
	}

	if q.reverse {
		start, stop = stop, start
	}
	parse := parseScoreBound
	if q.unit == byName {
		parse = parseNameBound
	}
	low, errLow := parse(start)
	high, errHigh := parse(stop)
	if err := cmp.Or(errLow, errHigh); err != nil {
		return nil, err
	}

	return func(members []collection.Element) []collection.Element {
		// Cut off what lies below low, and then what lies above high. A member that equals a bound is kept only if that
		// bound is inclusive.
		members = members[low.search(members, low.exclusive):]
		return members[:high.search(members, !high.exclusive)]
	}, nil
}

// parseRanks parses inclusive positions. Negative ones count from the end.
func parseRanks(start, stop []byte, reverse bool) (selector, error) {
	first, errFirst := ParseInt(start)
	last, errLast := ParseInt(stop)
	if err := cmp.Or(errFirst, errLast); err != nil {
		return nil, err
	}
	// Position i from the highest score is position -1-i from the lowest.
	if reverse {
		first, last = -1-last, -1-first
	}
	return func(members []collection.Element) []collection.Element {
		n := int64(len(members))
		from := max(absoluteRank(first, n), 0)
		to := min(absoluteRank(last, n), n-1)
		if from > to {
			return nil
		}
		return members[from : to+1]
	}, nil
}

func absoluteRank(rank, n int64) int64 {
	if rank < 0 {
		return rank + n
	}
	return rank
}

// rangeBound is one end of a range of scores or names.
type rangeBound struct {
	compare   func(collection.Element) int // negative for a member below the bound
	exclusive bool
}

// search returns the position of the first member that is at or above b. With skipEqual, it returns the position of the
// first member above b.
func (b rangeBound) search(members []collection.Element, skipEqual bool) int {
	return sort.Search(len(members), func(i int) bool {
		if skipEqual {
			return b.compare(members[i]) > 0
		}
		return b.compare(members[i]) >= 0
	})
}

func parseScoreBound(arg []byte) (rangeBound, error) {
	text, exclusive := bytes.CutPrefix(arg, []byte("("))
	score, err := collection.ParseScore(bytes.TrimLeft(text, " "))
	// Redis is more lenient here than in ZADD: an empty bound is 0, and one that overflows is infinite.
	if len(text) > 0 && errors.Is(err, strconv.ErrSyntax) {
		return rangeBound{}, Error("ERR min or max is not a float")
	}
	compare := func(e collection.Element) int { return cmp.Compare(e.Score, score) }
	return rangeBound{compare: compare, exclusive: exclusive}, nil
}

// parseNameBound parses a bound of BYLEX: "-" is below all names, "+" is above them, "[" begins an inclusive bound, and
// "(" an exclusive one.
func parseNameBound(arg []byte) (rangeBound, error) {
	switch text := string(arg); {
	case text == "-":
		return rangeBound{compare: func(collection.Element) int { return 1 }}, nil
	case text == "+":
		return rangeBound{compare: func(collection.Element) int { return -1 }}, nil
	case strings.HasPrefix(text, "("), strings.HasPrefix(text, "["):
		compare := func(e collection.Element) int { return bytes.Compare(e.Name, arg[1:]) }
		return rangeBound{compare: compare, exclusive: arg[0] == '('}, nil
	}
	return rangeBound{}, Error("ERR min or max not valid string range item")
}
