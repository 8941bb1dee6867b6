package redis_test

import (
	"fmt"
	"net"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"dht/events"
	"dht/nodes/database"
	"dht/nodes/nodetest"
	"dht/nodes/nodetest/needs"
	"dht/nodes/redis/redistest"
)

// bulks returns the bulk strings in a reply.
func bulks(reply string) (list []string) {
	fields := strings.Split(reply, "\r\n")
	for i, field := range fields {
		if strings.HasPrefix(field, "$") && i+1 < len(fields) {
			list = append(list, fields[i+1])
		}
	}
	return list
}

// scan runs a full SCAN, sending each page through the next of clients, and returns how often it found each key.
func scan(tb testing.TB, clients []*rawClient, options string, between func(page int)) map[string]int {
	tb.Helper()
	seen, cursor := map[string]int{}, "0"
	for page := 0; ; page++ {
		list := bulks(clients[page%len(clients)].do("SCAN " + cursor + " " + options))
		if len(list) == 0 {
			tb.Fatalf("SCAN %s returned no cursor", cursor)
		}
		for _, key := range list[1:] {
			seen[key]++
		}
		if cursor = list[0]; cursor == "0" {
			return seen
		}
		if n, err := strconv.ParseUint(cursor, 10, 64); err != nil || n >= 1<<53 {
			tb.Fatalf("cursor %s is not an integer below 2^53, which some clients need", cursor)
		}
		between(page)
	}
}

// A scan terminates, and returns each key that exists throughout exactly once, despite other writes and even if its
// pages go through different nodes.
func TestScan_MissesNothing(t *testing.T) {
	t.Parallel()
	for _, s := range []*servers{cluster(t), clusterOf(t, 3)} {
		var clients []*rawClient
		for _, name := range []string{"linux", "mac", "android"} {
			clients = append(clients, connect(t, s.addr(name)))
		}
		v := connect(t, s.addr("mac"))
		v.want("DHT LEVEL all", "+OK\r\n")
		const stays = 300
		key := func(i int) string { return fmt.Sprintf("%cstays-%03d", "lma"[i%3], i) }
		for i := range stays {
			v.want("SET "+key(i)+" v", "+OK\r\n")
		}
		seen := scan(t, clients, "COUNT 7 MATCH *stays-*", func(page int) {
			v.do(fmt.Sprintf("SET l%d-stays-guest v", page))
			v.do(fmt.Sprintf("DEL l%d-stays-guest", page/2))
		})
		for i := range stays {
			if seen[key(i)] != 1 {
				t.Errorf("%s was returned %d times, want 1", key(i), seen[key(i)])
			}
		}
	}
}

// A scan finds every key even if the client deletes each page before it fetches the next.
func TestScan_DeletingEachPage(t *testing.T) {
	t.Parallel()
	s := clusterOf(t, 3)
	v := connect(t, s.addr("linux"))
	for i := range 100 {
		v.want(fmt.Sprintf("SET m%d v", i), "+OK\r\n")
	}
	cursor, found := "0", 0
	for pages := 0; pages == 0 || cursor != "0"; pages++ {
		list := bulks(v.do("SCAN " + cursor))
		cursor, found = list[0], found+len(list)-1
		for _, key := range list[1:] {
			v.want("DEL "+key, ":1\r\n")
		}
	}
	if found != 100 {
		t.Errorf("%d keys were found, want 100", found)
	}
	v.want("DBSIZE", ":0\r\n")
	v.want("KEYS *", "*0\r\n")
	v.want("RANDOMKEY", "$-1\r\n")
}

// With three copies, keys are listed although a node is down. With one copy that is an error, unless the node cannot
// own a matching key.
func TestKeys_NodeDown(t *testing.T) {
	if testing.Short() {
		t.Skip("takes a while until a node counts as down")
	}
	const offline = "-OWNEROFFLINE android "
	for _, copies := range []events.Copies{1, 3} {
		s := serve(t, nodetest.NewCluster(t, nodetest.Three(1, copies)), redistest.Options{Timeout: 5 * time.Second, Meet: true})
		v := connect(t, s.addr("linux"))
		v.want("MSET a1 1 l1 2", "+OK\r\n")
		s.Stop("android")
		for _, command := range []string{"KEYS *", "SCAN 0 COUNT 100"} {
			got := v.do(command)
			if copies == 3 {
				list := bulks(got)
				slices.Sort(list)
				if got = strings.Join(list, " "); !strings.HasSuffix(got, "a1 l1") {
					t.Errorf("%s: got %q, want a1 and l1", command, got)
				}
			} else if !strings.HasPrefix(got, offline) {
				t.Errorf("%s: got %q, want OWNEROFFLINE android", command, got)
			}
		}
		v.want("KEYS l*", "*1\r\n$2\r\nl1\r\n") // linux owns that prefix
		v.want("SCAN 0 MATCH l*", "*2\r\n$1\r\n0\r\n*1\r\n$2\r\nl1\r\n")
		if got := v.do("DBSIZE"); copies == 3 && got != ":2\r\n" || copies == 1 && !strings.HasPrefix(got, offline) {
			t.Errorf("DBSIZE: got %q, want 2 with three copies and OWNEROFFLINE with one", got)
		}
	}
}

// Commands that go to all nodes do not wait for a frozen one if the others suffice.
func TestKeys_NodeFrozen(t *testing.T) {
	if testing.Short() {
		t.Skip("takes long")
	}
	t.Parallel()
	c := nodetest.NewCluster(t, nodetest.Three(1, 3))
	info, err := events.EncodeInfo(c.Nodes["android"].Info())
	if err != nil {
		t.Fatal(err)
	}
	frozen := fakePeer(t, info, func(_ net.Conn, ended <-chan struct{}) { <-ended })
	s := serveEach(t, c, redistest.Options{Timeout: time.Hour}, func(o *redistest.Options) { o.Peers["android"] = frozen })
	v := connect(t, s.addr("linux"))
	v.want("SET l1 v", "+OK\r\n")
	v.want("KEYS *", "*1\r\n$2\r\nl1\r\n")
	v.want("DBSIZE", ":1\r\n")
	v.want("SCRIPT EXISTS "+strings.Repeat("f", 40), "*1\r\n:0\r\n")
}

// Keys that have yet to move to their new owners are listed, once.
func TestKeys_YetToMove(t *testing.T) {
	t.Parallel()
	c := nodetest.NewCluster(t, nodetest.Three(1, 1))
	before := serve(t, c, redistest.Options{})
	v := connect(t, before.addr("linux"))
	v.want("MSET l1 1 l2 2 m1 3 a1 4", "+OK\r\n")
	before.Close()
	c.Change(nodetest.Swapped(2)) // keys that begin with l now belong to mac
	s := serve(t, c, redistest.Options{Meet: true})
	for _, name := range []string{"linux", "mac", "android"} {
		v := connect(t, s.addr(name))
		v.want("DEL l2", map[bool]string{true: ":1\r\n", false: ":0\r\n"}[name == "linux"])
		v.want("KEYS *", "*3\r\n$2\r\na1\r\n$2\r\nl1\r\n$2\r\nm1\r\n")
		v.want("DBSIZE", ":3\r\n")
		if seen := scan(t, []*rawClient{v}, "COUNT 1", func(int) {}); len(seen) != 3 || seen["l1"] != 1 {
			t.Errorf("a scan through %s found %v, want 3 keys, each once", name, seen)
		}
	}
}

// DBSIZE is exact over several ranges, also if a first owner has missed a write.
func TestSize_OfDatabase(t *testing.T) {
	if testing.Short() {
		t.Skip("slow")
	}
	t.Parallel()
	for _, copies := range []events.Copies{1, 2, 3} {
		c := nodetest.NewCluster(t, nodetest.Three(1, copies))
		v := connect(t, serve(t, c, redistest.Options{Meet: true}).addr("linux"))
		v.do("DHT LEVEL all")
		v.do("SET other v")
		v.do("SELECT 1")
		v.want("DBSIZE", ":0\r\n")
		args := []string{"MSET"}
		for i := range 6500 {
			args = append(args, strconv.Itoa(i), "v")
		}
		v.doArgs(args...)
		v.want("DBSIZE", ":6500\r\n")
		if copies == 1 {
			continue
		}

		key := database.Number(1).Key([]byte("1-missed"))
		second := c.Nodes[c.Map.NodeName(c.Map.Owners(key, nil)[1])]
		stored := make(chan struct{})
		accept := events.Request{Key: key, Value: []byte("v"), Version: second.Clock.Next()}
		second.Do(events.OpAccept, []events.Request{accept}, func([]events.Answer) { close(stored) })
		<-stored
		v.want("DBSIZE", ":6501\r\n")
	}
}

// The keys of database 0 lie before, among and after those of the others. Only one owner has the last three.
func TestSize_OfDatabaseZero(t *testing.T) {
	needs.Time(t)
	t.Parallel()
	for _, copies := range []events.Copies{1, 2, 3} {
		c := nodetest.NewCluster(t, nodetest.Three(1, copies))
		v := connect(t, serve(t, c, redistest.Options{Meet: true}).addr("linux"))
		v.do("DHT LEVEL all")
		for _, prefix := range []string{"a", "redis-c", "redis-db1/", "z"} {
			args := []string{"MSET"}
			for i := range 4100 {
				args = append(args, fmt.Sprint(prefix, i), "v")
			}
			v.doArgs(args...)
		}
		v.doArgs("MSET", "redis-", "v", "redis.", "v", strings.Repeat("\xff", events.MaxKey), "v")
		v.want("DBSIZE", ":12303\r\n")
		if copies != 2 {
			continue
		}

		for _, key := range []string{"a-missed", "redis-missed", "z-missed"} {
			second := c.Nodes[c.Map.NodeName(c.Map.Owners([]byte(key), nil)[1])]
			stored := make(chan struct{})
			accept := events.Request{Key: []byte(key), Value: []byte("v"), Version: second.Clock.Next()}
			second.Do(events.OpAccept, []events.Request{accept}, func([]events.Answer) { close(stored) })
			<-stored
		}
		v.want("DBSIZE", ":12306\r\n")
	}
}

func TestSize_BesideOneKeyOfAnotherDatabase(t *testing.T) {
	t.Parallel()
	v := connect(t, clusterOf(t, 1).addr("android"))
	v.expect(t, "MSET a1 v l1 v m1 v redis-db1/k v", "+OK", "DBSIZE", ":3", "DHT VIEW node", "+OK", "DBSIZE", ":1")
}

// A node that has slept through a join lists the keys of the new node too.
func TestKeys_UnderAnOutdatedMap(t *testing.T) {
	t.Parallel()
	before := nodetest.Three(1, 1)
	before.Nodes = []events.Member{{Name: "linux", Rule: `prefix "l"`}, {Name: "mac", Rule: "otherwise"}}
	for command, want := range map[string]string{
		"KEYS *": "*1\r\n$2\r\na1\r\n",
		"SCAN 0": "*2\r\n$1\r\n0\r\n*1\r\n$2\r\na1\r\n",
		"DBSIZE": ":1\r\n",
	} {
		c := nodetest.NewCluster(t, nodetest.Three(2, 1))
		stored := make(chan events.Status, 1)
		put := events.Request{Key: []byte("a1"), Value: []byte("v"), Version: events.NewClock(c.Now).Next()}
		c.Nodes["android"].Do(events.OpPut, []events.Request{put}, func(a []events.Answer) { stored <- a[0].Status })
		if got := <-stored; got != events.StatusStored {
			t.Fatalf("android answers %s", got)
		}

		c.Nodes["linux"] = nodetest.NewCluster(t, before).Nodes["linux"]
		s := serve(t, c, redistest.Options{Timeout: needs.Patience})
		connect(t, s.addr("linux")).want(command, want)
	}
}
