package tcp

import (
	"slices"
	"strings"
	"time"
)

// otherTypes are the commands of Redis that create values other than strings.
const otherTypes = "GEOADD HINCRBY HINCRBYFLOAT HMSET HSET HSETNX LPUSH PFADD RPUSH SADD XADD XGROUP ZADD ZINCRBY"

// warnOfOtherType tells the operator that a program needs what is not here: some libraries hide the refusal. Other
// unknown words are not logged, because they may be anything that somebody has typed.
func (s *Server) warnOfOtherType(command string) {
	if !slices.Contains(strings.Fields(otherTypes), command) {
		return
	}
	if times, say := s.repeated.otherType.say(time.Now()); say {
		s.Logger.Warn("refused a command for lists, hashes, sets or streams: its program needs a store that has them",
			"command", command, "times", times)
	}
}
