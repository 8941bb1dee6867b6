package command

import (
	"math"
	"slices"
	"strings"

	"dht/events/collection"
)

// SortedSets returns the commands of the sorted-set group.
func SortedSets() []Command {
	const kind = collection.SortedSet
	return []Command{
		{Name: "ZADD", Arity: -4, Barrier: true, Reply: replyZAdd, Write: true, Keys: OneKey, Since: "1.2.0",
			Help: "key [NX|XX] [GT|LT] [CH] [INCR] score member [score member ...]\nStore members with scores."},
		{Name: "ZCARD", Arity: 2, Begin: beginGet, Reply: replyLen(kind), Keys: OneKey, Since: "1.2.0",
			Help: "key\nCount the members of a sorted set."},
		{Name: "ZCOUNT", Arity: 4, Begin: beginGet, Reply: replyZCount, Keys: OneKey, Since: "2.0.0",
			Help: "key min max\nCount the members in a range of scores."},
		{Name: "ZINCRBY", Arity: 4, Barrier: true, Reply: replyZAdd, Write: true, Keys: OneKey, Since: "1.2.0",
			Help: "key increment member\nIncrement a member's score."},
		{Name: "ZMSCORE", Arity: -3, Begin: beginGet, Reply: replyLookups(kind, writeScore), Keys: OneKey,
			Since: "6.2.0", Help: "key member [member ...]\nReturn the scores of members."},
		{Name: "ZPOPMAX", Arity: -2, Barrier: true, Reply: replyZPop, Write: true, Keys: OneKey, Since: "5.0.0",
			Help: "key [count]\nRemove the members with the highest scores, and return them."},
		{Name: "ZPOPMIN", Arity: -2, Barrier: true, Reply: replyZPop, Write: true, Keys: OneKey, Since: "5.0.0",
			Help: "key [count]\nRemove the members with the lowest scores, and return them."},
		{Name: "ZRANGE", Arity: -4, Begin: beginGet, Reply: replyZRange(rangeQuery{}), Keys: OneKey, Since: "1.2.0",
			Help: "key start stop [BYSCORE|BYLEX] [REV] [LIMIT offset count] [WITHSCORES]\nReturn a range."},
		{Name: "ZRANGEBYSCORE", Arity: -4, Begin: beginGet, Reply: replyZRange(rangeQuery{unit: byScore}),
			Keys: OneKey, Since: "1.0.5",
			Help: "key min max [WITHSCORES] [LIMIT offset count]\nReturn the members in a range of scores."},
		{Name: "ZRANK", Arity: 3, Begin: beginGet, Reply: replyZRank, Keys: OneKey, Since: "2.0.0",
			Help: "key member\nReturn a member's position, counted from the lowest score."},
		{Name: "ZREM", Arity: -3, Barrier: true, Reply: replyRemove(kind), Write: true, Keys: OneKey, Since: "1.2.0",
			Help: "key member [member ...]\nRemove members from a sorted set."},
		{Name: "ZREMRANGEBYRANK", Arity: 4, Barrier: true, Reply: replyZRemRange(byRank), Write: true, Keys: OneKey,
			Since: "2.0.0", Help: "key start stop\nRemove the members in a range of positions."},
		{Name: "ZREMRANGEBYSCORE", Arity: 4, Barrier: true, Reply: replyZRemRange(byScore), Write: true, Keys: OneKey,
			Since: "1.2.0", Help: "key min max\nRemove the members in a range of scores."},
		{Name: "ZREVRANGE", Arity: -4, Begin: beginGet, Reply: replyZRange(rangeQuery{reverse: true}), Keys: OneKey,
			Since: "1.2.0", Help: "key start stop [WITHSCORES]\nReturn a range of positions, highest score first."},
		{Name: "ZREVRANGEBYSCORE", Arity: -4, Begin: beginGet,
			Reply: replyZRange(rangeQuery{unit: byScore, reverse: true}), Keys: OneKey, Since: "2.2.0",
			Help: "key max min [WITHSCORES] [LIMIT offset count]\nReturn a range of scores, highest first."},
		{Name: "ZREVRANK", Arity: 3, Begin: beginGet, Reply: replyZRank, Keys: OneKey, Since: "2.0.0",
			Help: "key member\nReturn a member's position, counted from the highest score."},
		{Name: "ZSCAN", Arity: -3, Begin: beginGet, Reply: replyScan(kind), Keys: OneKey, Since: "2.8.0",
			Help: "key cursor [MATCH pattern] [COUNT count]\nReturn all matching members with their scores."},
		{Name: "ZSCORE", Arity: 3, Begin: beginGet, Reply: replyLookup(kind, writeScore), Keys: OneKey, Since: "1.2.0",
			Help: "key member\nReturn a member's score."},
	}
}

func writeScore(env *Env, member collection.Element, found bool) {
	if found {
		env.Out.Double(member.Score)
	} else {
		env.Out.Null()
	}
}

// writeScored writes an array of members with their scores.
func (env *Env) writeScored(members []collection.Element) {
	env.beginPairs(len(members))
	for _, member := range members {
		env.beginPair()
		env.stream(member.Name)
		env.Out.Double(member.Score)
	}
}

// replyZRank implements ZRANK and ZREVRANK.
func replyZRank(env *Env, c *Call) error {
	return env.inspect(c, collection.SortedSet, func(set *collection.Collection) error {
		switch rank, found := set.Rank(c.Args[2]); {
		case !found:
			env.Out.Null()
		case c.Command.Name == "ZREVRANK":
			env.Out.Int(int64(set.Len() - 1 - rank))
		default:
			env.Out.Int(int64(rank))
		}
		return nil
	})
}

// replyZPop implements ZPOPMIN and ZPOPMAX.
func replyZPop(env *Env, c *Call) error {
	count, err := parsePopCount(c.Args[2:])
	if err != nil {
		return err
	}

	hasCount := len(c.Args) > 2
	query := rangeQuery{reverse: c.Command.Name == "ZPOPMAX", count: count}
	return env.edit(c, collection.SortedSet, func(set *collection.Collection) error {
		members := query.page(set.Elements())
		if hasCount || len(members) == 0 {
			env.writeScored(members)
		} else {
			// Without a count, the member and its score are not nested in a pair.
			env.Out.Array(2)
			env.stream(members[0].Name)
			env.Out.Double(members[0].Score)
		}
		set.Remove(collection.Names(members)...)
		return nil
	})
}

// zaddOptions holds the flags of ZADD.
type zaddOptions struct {
	onlyNew      bool // NX
	onlyExisting bool // XX
	onlyGreater  bool // GT
	onlyLess     bool // LT
	countChanged bool // CH
	increment    bool // INCR
}

// cutZAddOptions parses the flags at the start of args.
func cutZAddOptions(args [][]byte) (o zaddOptions, rest [][]byte) {
	for i, arg := range args {
		switch strings.ToUpper(string(arg)) {
		case "NX":
			o.onlyNew = true
		case "XX":
			o.onlyExisting = true
		case "GT":
			o.onlyGreater = true
		case "LT":
			o.onlyLess = true
		case "CH":
			o.countChanged = true
		case "INCR":
			o.increment = true
		default:
			return o, args[i:]
		}
	}
	return o, nil
}

// parseMembers checks the flags, and parses pairs of a score and a name.
func (o zaddOptions) parseMembers(args [][]byte) (members []collection.Element, err error) {
	compares := o.onlyGreater || o.onlyLess
	switch {
	case len(args) == 0 || len(args)%2 != 0:
		return nil, ErrSyntax
	case o.onlyNew && o.onlyExisting:
		return nil, Error("ERR XX and NX options at the same time are not compatible")
	case o.onlyNew && compares, o.onlyGreater && o.onlyLess:
		return nil, Error("ERR GT, LT, and/or NX options at the same time are not compatible")
	case o.increment && len(args) > 2:
		return nil, Error("ERR INCR option supports a single increment-element pair")
	}

	for pair := range slices.Chunk(args, 2) {
		score, err := collection.ParseScore(pair[0])
		if err != nil {
			return nil, errNotFloat
		}
		members = append(members, collection.Element{Name: pair[1], Score: score})
	}
	return members, nil
}

// allows reports whether a member may get a new score. old is meaningful only if the member exists.
func (o zaddOptions) allows(exists bool, old, score float64) bool {
	switch {
	case !exists:
		return !o.onlyExisting
	case o.onlyGreater && score <= old, o.onlyLess && score >= old:
		return false
	}
	return !o.onlyNew
}

// replyZAdd implements ZADD and ZINCRBY.
func replyZAdd(env *Env, c *Call) error {
	o, pairs := cutZAddOptions(c.Args[2:])
	o.increment = o.increment || c.Command.Name == "ZINCRBY"
	members, err := o.parseMembers(pairs)
	if err != nil {
		return err
	}

	return env.edit(c, collection.SortedSet, func(set *collection.Collection) error {
		if o.increment {
			return env.incrementScore(set, o, members[0])
		}

		count := int64(0)
		for _, member := range members {
			old, exists := set.Get(member.Name)
			unchanged := exists && old.Score == member.Score
			if unchanged || !o.allows(exists, old.Score, member.Score) {
				continue
			}
			set.Put(member)
			if !exists || o.countChanged {
				count++
			}
		}
		env.Out.Int(count)
		return nil
	})
}

// incrementScore implements ZADD INCR. The reply is the new score, or null if the options forbid the change.
func (env *Env) incrementScore(set *collection.Collection, o zaddOptions, member collection.Element) error {
	old, exists := set.Get(member.Name)
	if exists {
		member.Score += old.Score
	}

	if !o.allows(exists, old.Score, member.Score) {
		env.Out.Null()
		return nil
	}
	// NaN results from adding two opposite infinities.
	if math.IsNaN(member.Score) {
		return Error("ERR resulting score is not a number (NaN)")
	}
	if !exists || member.Score != old.Score {
		set.Put(member)
	}
	env.Out.Double(member.Score)
	return nil
}
