package redis_test

import (
	"fmt"
	"math/rand/v2"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"dht/events"
	"dht/nodes/nodetest/needs"
)

// At level one, a pipeline that reads its own writes does not wait for the disk in between. All its writes reach the
// store before the first is durable.
func TestOrder_NoCommitInBetween(t *testing.T) {
	t.Parallel()
	const rounds = 40
	for name, tt := range map[string]struct {
		round   string // %d is the number of the round
		writes  int
		replies []string
	}{
		"SET GET":        {"SET l1 %[1]d\r\nGET l1\r\n", 1, []string{"+OK\r\n", "=%d"}},
		"SET GET others": {"SET l%[1]d %[1]d\r\nGET l%[1]d\r\n", 1, []string{"+OK\r\n", "=%d"}},
		"INCR GET":       {"INCR l1\r\nGET l1\r\n", 1, []string{":%d\r\n", "=%d"}},
		"DEL EXISTS":     {"SET l1 v\r\nDEL l1\r\nEXISTS l1\r\n", 2, []string{"+OK\r\n", ":1\r\n", ":0\r\n"}},
		"SET TTL":        {"SET l1 v EX 100\r\nTTL l1\r\nTYPE l1\r\n", 1, []string{"+OK\r\n", ":100\r\n", "+string\r\n"}},
		"SETRANGE":       {"SET l1 abc\r\nGETRANGE l1 1 1\r\nSTRLEN l1\r\n", 1, []string{"+OK\r\n", "$1\r\nb\r\n", ":3\r\n"}},
		"two keys":       {"SET l1 %[1]d\r\nSET l2 x\r\nMGET l1\r\n", 2, []string{"+OK\r\n", "+OK\r\n", ""}},
		"GET SET":        {"GET n%[1]d\r\nSET ln%[1]d v\r\nGET ln%[1]d\r\n", 1, []string{"$-1\r\n", "+OK\r\n", "$1\r\nv\r\n"}},
		"reads first":    {"GET l%[1]d\r\nSET l%[1]d v\r\n", 1, []string{"$-1\r\n", "+OK\r\n"}},
	} {
		for _, entry := range []string{"linux", "mac"} {
			t.Run(name+" through "+entry, func(t *testing.T) {
				threshold := rounds * tt.writes
				if entry == "mac" && (name == "reads first" || name == "DEL EXISTS") {
					threshold = 1 // a forwarded write waits for an earlier read, and each message is its own batch
				}
				s, g := gated(t, threshold)
				v := connect(t, s.addr(entry))
				v.want("DHT LEVEL one", "+OK\r\n") // and all of the pipeline is now read at once
				var text strings.Builder
				for i := range rounds {
					if strings.Contains(tt.round, "%") {
						fmt.Fprintf(&text, tt.round, i+1)
					} else {
						text.WriteString(tt.round)
					}
				}
				v.send(text.String())
				select {
				case <-g.reached:
				case <-time.After(needs.Patience):
					t.Error("the pipeline is waiting for the disk")
				}
				g.release()
				for i := range rounds {
					for _, want := range tt.replies {
						got := v.reply()
						if strings.Contains(want, "%d") {
							want = fmt.Sprintf(want, i+1)
						}
						if number, ok := strings.CutPrefix(want, "="); ok {
							want = fmt.Sprintf("$%d\r\n%s\r\n", len(number), number)
						}
						if want != "" && got != want {
							t.Fatalf("round %d: %q, want %q", i, got, want)
						}
					}
				}
			})
		}
	}
}

// model is the keyspace as a single client sees it.
type model map[string]string

// apply executes one command and returns the expected reply.
func (m model) apply(words []string) string {
	text := func(s string) string { return fmt.Sprintf("$%d\r\n%s\r\n", len(s), s) }
	value, exists := m[words[1]]
	null := "$-1\r\n"
	switch words[0] {
	case "SET":
		m[words[1]] = words[2]
		return "+OK\r\n"
	case "GETSET":
		m[words[1]] = words[2]
		if !exists {
			return null
		}
		return text(value)
	case "APPEND":
		m[words[1]] += words[2]
		return fmt.Sprintf(":%d\r\n", len(m[words[1]]))
	case "GET":
		if !exists {
			return null
		}
		return text(value)
	case "STRLEN":
		return fmt.Sprintf(":%d\r\n", len(value))
	case "DEL":
		delete(m, words[1])
		return map[bool]string{true: ":1\r\n", false: ":0\r\n"}[exists]
	case "EXISTS", "EXPIRE":
		return map[bool]string{true: ":1\r\n", false: ":0\r\n"}[exists]
	case "RENAME":
		if !exists {
			return "-ERR no such key\r\n"
		}
		delete(m, words[1])
		m[words[2]] = value
		return "+OK\r\n"
	case "INCR":
		n, err := strconv.Atoi(value)
		if exists && err != nil {
			return "-ERR value is not an integer or out of range\r\n"
		}
		m[words[1]] = strconv.Itoa(n + 1)
		return fmt.Sprintf(":%d\r\n", n+1)
	case "MGET":
		all := fmt.Sprintf("*%d\r\n", len(words)-1)
		for _, key := range words[1:] {
			all += m.apply([]string{"GET", key})
		}
		return all
	}
	panic(words[0])
}

// Random pipelines over a few keys, with values of all sizes, get the same replies as if each command had waited for
// the one before.
func TestOrder_RandomPipelines(t *testing.T) {
	if testing.Short() {
		t.Skip("takes long")
	}
	t.Parallel()
	for copies, seeds := range map[events.Copies]int{1: needs.Many(12), 3: needs.Many(6)} {
		t.Run(fmt.Sprint("copies = ", copies), func(t *testing.T) { randomPipelines(t, clusterOf(t, copies), uint64(seeds)) })
	}
}

func randomPipelines(t *testing.T, s *servers, seeds uint64) {
	for _, entry := range []string{"linux", "mac"} {
		for seed := range seeds {
			v := connect(t, s.addr(entry))
			random := rand.New(rand.NewPCG(seed, 1))
			renewals := rand.New(rand.NewPCG(seed, 2))
			m := model{}
			key := func() string { return fmt.Sprint("l", entry, seed, "-", random.IntN(6)) }
			value := func() string {
				size := []int{1, 10, 300, 5_000, 20_000, 60_000, 200_000}[random.IntN(7)]
				return strings.Repeat(string(rune('a'+random.IntN(26))), size)
			}
			var text, want strings.Builder
			for range 300 {
				words := []string{[]string{"SET", "SET", "GET", "GET", "GET", "GETSET", "STRLEN", "DEL", "EXISTS", "INCR", "RENAME", "MGET", "APPEND"}[random.IntN(13)], key()}
				switch words[0] {
				case "SET", "GETSET":
					words = append(words, value())
				case "INCR":
					if entry == "mac" { // a forwarded INCR of a long value may be told to retry, so use other keys
						words[1] = "l" + words[1]
					}
				case "APPEND":
					words = append(words, "tail")
				case "RENAME":
					words = append(words, key())
				case "MGET":
					words = append(words, key(), key(), key())
				}
				if words[0] == "RENAME" && words[1] == words[2] {
					words = []string{"GET", words[1]}
				}
				text.WriteString(command(words...))
				want.WriteString(m.apply(words))
				if renewals.IntN(4) == 0 {
					renewal := []string{"EXPIRE", words[1], "86400"}
					text.WriteString(command(renewal...))
					want.WriteString(m.apply(renewal))
				}
			}
			var sending sync.WaitGroup
			sending.Go(func() { v.send(text.String()) })
			for n, rest := 0, want.String(); rest != ""; n++ {
				got := v.reply()
				if !strings.HasPrefix(rest, got) {
					at := 0
					for at < min(len(rest), len(got)) && rest[at] == got[at] {
						at++
					}
					t.Fatalf("through %s, seed %d, reply %d differs at %d: %.80q, want %.80q", entry, seed, n, at, got[at:], rest[at:])
				}
				rest = rest[len(got):]
			}
			sending.Wait()
		}
	}
}

// A read returns its value, however long, although the next command replaces it.
func TestOrder_LongValuesBeforeWrites(t *testing.T) {
	t.Parallel()
	v := clientOfNewCluster(t, 3)
	const keys = 12
	value := strings.Repeat("x", 200_000)
	var text strings.Builder
	for i := range keys {
		v.doArgs("SET", fmt.Sprint("m", i), value)
		fmt.Fprintf(&text, "GET m%d\r\nDEL m%[1]d\r\n", i)
	}

	v.send(text.String())
	for i := range keys {
		if got, deleted := v.reply(), v.reply(); !strings.Contains(got, value) || deleted != ":1\r\n" {
			t.Fatalf("key %d: got %.80q and %q", i, got, deleted)
		}
	}
}
