package redis_test

import (
	"encoding/json"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"testing"

	"golang.org/x/crypto/bcrypt"

	"dht/events"
	"dht/nodes/access"
	"dht/nodes/nodetest"
	"dht/nodes/redis/redistest"
)

// refusalsOf returns the counts of all nodes, each as "NODE USER REASON COMMANDS KEY COUNT" without the empty parts.
func refusalsOf(t *testing.T, s *servers) (lines []string) {
	t.Helper()
	for name, server := range s.byName {
		var counts []events.RefusalCount
		reply, err := server.Refusals.HandleList(nil)
		if err != nil || json.Unmarshal(reply, &counts) != nil {
			t.Fatalf("got %s, %v", reply, err)
		}

		for _, c := range counts {
			line := fmt.Sprintln(name, c.User, c.Reason, strings.Join(c.Commands, ","), c.Key, c.Count)
			lines = append(lines, strings.Join(strings.Fields(line), " "))
		}
	}
	slices.Sort(lines)
	return lines
}

func wantRefusals(t *testing.T, s *servers, want ...string) {
	t.Helper()
	slices.Sort(want)
	if got := refusalsOf(t, s); !slices.Equal(got, want) {
		t.Errorf("got the refusals\n%s\nwant\n%s", strings.Join(got, "\n"), strings.Join(want, "\n"))
	}
}

// Keys that begin with "m" have mac as their coordinator, so the transactions of the other nodes are delegated.
func TestRefusals_AreCountedOnceOnTheClientsNode(t *testing.T) {
	if testing.Short() {
		t.Skip("slow")
	}
	t.Parallel()
	const tooLong = "SETRANGE m 1040384 x"
	for name, c := range map[string]struct {
		commands []string
		want     string
	}{
		"a full hash": {[]string{"HSET mfull b 1"}, "collection-full HSET mfull 1"},
		"a full hash in MULTI": {
			[]string{"MULTI", "SET m 1", "HSET mfull b 1", "EXEC"}, "collection-full EXEC mfull 1"},
		"a full hash in a script": {
			[]string{`EVAL "redis.pcall('hset',KEYS[2],'b',1)" 2 m mfull`}, "collection-full EVAL mfull 1"},
		"a large value":           {[]string{tooLong}, "too-large SETRANGE m 1"},
		"a large value in MULTI":  {[]string{"MULTI", "SET m2 1", tooLong, "EXEC"}, "too-large SETRANGE m 1"},
		"a long key":              {[]string{"MGET m " + strings.Repeat("k", 2000)}, "too-large MGET 1"},
		"a far bit":               {[]string{"SETBIT m 99000000 1"}, "too-large SETBIT m 1"},
		"missing commands":        {[]string{"llen m", "JSON.SET m $ 1", "LLEN m"}, "unsupported LLEN,JSON.* 3"},
		"a missing one in MULTI":  {[]string{"MULTI", "LLEN m", "EXEC"}, "unsupported LLEN 1"},
		"a missing one, caught":   {[]string{`EVAL "redis.pcall('llen',KEYS[1])" 1 m`}, "unsupported LLEN 1"},
		"a key outside KEYS":      {[]string{`EVAL "redis.call('mget',KEYS[1],'x')" 1 m`}, "undeclared-key MGET x 1"},
		"SCAN in a script":        {[]string{`EVAL "redis.call('scan',0)" 1 m`}, "script-command SCAN 1"},
		"a script without an end": {[]string{`EVAL "while true do end" 1 m`}, "script-limit EVAL 1"},
		"FLUSHDB in database 0":   {[]string{"FLUSHDB"}, "flush FLUSHDB 1"},
	} {
		t.Run(name, func(t *testing.T) {
			s := clusterOf(t, 3)
			connect(t, s.addr("mac")).fillHash("mfull")

			// Alone, and then in a pipeline in which it is grouped with other writes.
			alone := connect(t, s.addr("linux"))
			for _, command := range c.commands {
				alone.do(command)
			}
			for _, node := range []string{"mac", "android"} {
				v := connect(t, s.addr(node))
				pipeline := slices.Concat([]string{"HSET m1 a 1", "HSET m1 b 1"}, c.commands, []string{"HSET m1 c 1"})
				v.send(strings.Join(pipeline, "\r\n") + "\r\n")
				for range pipeline {
					v.reply()
				}
			}
			wantRefusals(t, s, "linux "+c.want, "mac "+c.want, "android "+c.want)
		})
	}
}

func TestRefusals_OfLargeValues(t *testing.T) {
	s := cluster(t)
	v := connect(t, s.addr("linux"))
	for _, size := range []int{events.MaxValue + 1, 17 << 20} { // the reader skips the second
		v.doArgs("SET", "m", strings.Repeat("x", size))
	}
	v.doArgs("SCRIPT", "LOAD", strings.Repeat(" ", 300_000))
	wantRefusals(t, s, "linux too-large SET,SCRIPT LOAD m 3")
}

func TestRefusals_OfKeysWithSeveralOwners(t *testing.T) {
	s := cluster(t)
	v := connect(t, s.addr("linux"))
	v.fillHash("mfull")
	v.wantPipeline(
		"SET l 1 => +OK",
		"RENAME l m => +OK",
		"MULTI => +OK",
		"SET l 2 => +QUEUED",
		"HSET mfull b 1 => +QUEUED",
		"EXEC => -TOOLARGE",
		"EXISTS l => :0",
	)
	wantRefusals(t, s, "linux collection-full EXEC mfull 1")

	s = clusterOf(t, events.EveryMatch)
	connect(t, s.addr("linux")).wantPipeline("EVAL 'return 1' 2 l m => -CROSSSLOT")
	wantRefusals(t, s, "linux several-owners EVAL 1")
}

// A transaction that loses a race runs its commands again.
func TestRefusals_RepeatedAttemptsCountOnce(t *testing.T) {
	t.Parallel()
	s := clusterOf(t, 3)
	const clients, rounds = 6, 20

	concurrently(t, s, clients, func(v *rawClient, client int) {
		first := fmt.Sprintf("%c%d", "aml"[client%3], client) // chooses the node that executes the script
		for range rounds {
			v.want(`EVAL "redis.pcall('llen','x') redis.call('incr',KEYS[2]) return 1" 2 `+first+" z", ":1\r\n")
		}
	})

	count := fmt.Sprint(" unsupported LLEN ", clients*rounds/3)
	wantRefusals(t, s, "linux"+count, "mac"+count, "android"+count)
}

func TestRefusals_LeaveOutProbesAndErrorsOfRedis(t *testing.T) {
	s := cluster(t)
	connect(t, s.addr("linux")).wantPipeline(
		"CLIENT MAINT_NOTIFICATIONS on => -ERR",
		"CLUSTER SLOTS => -ERR",
		"CONFIG SET maxmemory 1 => -ERR",
		"SLOWLOG GET => -ERR",
		"HELLO 4 => -NOPROTO",
		"EVALSHA 0000000000000000000000000000000000000000 1 m => -NOSCRIPT",
		"SET m text => +OK",
		"HSET m a 1 => -WRONGTYPE",
		"INCR m => -ERR",
		"GET => -ERR",
		"a-password => -ERR",
		"EVAL 'error(1)' 1 m => -ERR",
	)
	wantRefusals(t, s)
}

func TestRefusals_OfOneScriptAreBounded(t *testing.T) {
	s := cluster(t)
	connect(t, s.addr("linux")).want(`EVAL "for i=1,5000 do redis.pcall('llen','x') end return 1" 1 m`, ":1\r\n")
	wantRefusals(t, s, "linux unsupported LLEN 4096")
}

// Another node returns only the text of a script's error, which the script can choose.
func TestRefusals_ScriptErrorWithoutDetails(t *testing.T) {
	s := cluster(t)
	const text = "ERR Script attempted to access a key that is not among its KEYS"
	connect(t, s.addr("linux")).want(`EVAL "return redis.error_reply('`+text+`')" 1 m`, "-"+text+"\r\n")
	wantRefusals(t, s, "linux undeclared-key 1")
}

func TestRefusals_OfUsers(t *testing.T) {
	hash, err := bcrypt.GenerateFromPassword([]byte("secret"), bcrypt.MinCost)
	if err != nil {
		t.Fatal(err)
	}
	app := access.User{Name: "app", Role: access.Writer, Keys: []string{"redis-db1/"}}
	var log logBuffer
	s := serve(t, nodetest.NewCluster(t, nodetest.Three(1, 1)), redistest.Options{
		Users:  access.NewUsers(append(logins(string(hash), access.Reader), access.Account{User: app, Hash: string(hash)})),
		Logger: slog.New(slog.NewTextHandler(&log, nil)),
	})

	v := connect(t, s.addr("linux"))
	v.wantPipeline("PING => -NOAUTH", "CLIENT SETINFO LIB-NAME x => -NOAUTH", "CLUSTER INFO => -NOAUTH")
	wantRefusals(t, s)

	v.wantPipeline(
		"GET x => -NOAUTH",
		"SELECT 1 => -NOAUTH",
		"LLEN x => -NOAUTH",
		"AUTH PRIVATE PRIVATE => -WRONGPASS",
		"AUTH app PRIVATE => -WRONGPASS",
		"AUTH app secret => +OK",
		"CONFIG SET notify-keyspace-events KEA => -NOPERM",
		"MSET redis-db1/own PRIVATE other PRIVATE => -NOPERM",
		"SUBSCRIBE redis-db1/own news => -NOPERM",
		"FLUSHDB => -NOPERM",
		"AUTH reader secret => +OK",
		"PUBLISH sport PRIVATE => -NOPERM",
	)
	wantRefusals(t, s,
		"linux login GET,SELECT,LLEN,AUTH 4",
		"linux app login AUTH 1",
		"linux app permission MSET other 1",
		"linux app channel SUBSCRIBE news 1",
		"linux app flush FLUSHDB 1",
		"linux reader channel PUBLISH sport 1",
	)
	if logged, leaked := log.count("refused a Redis request"), log.count("PRIVATE"); logged != 6 || leaked > 0 {
		t.Errorf("the log has %d refusals, want 6; %d lines have values or passwords", logged, leaked)
	}
}
