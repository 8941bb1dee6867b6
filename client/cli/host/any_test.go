package host_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/micro"

	"dht/client"
	"dht/client/dhttest"
	"dht/client/monitor"
	"dht/configs"
	"dht/events"
	"dht/nodes/nodetest/needs"
)

// plainClient is a program that knows only NATS, and uses one inbox for all replies.
type plainClient struct {
	t     *testing.T
	conn  *nats.Conn
	inbox *nats.Subscription
}

func newPlainClient(t *testing.T, o client.Options) plainClient {
	t.Helper()
	o.Timeout = needs.Patience
	conn, err := client.Dial(o)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(conn.Close)
	inbox, err := conn.SubscribeSync(conn.NewInbox())
	if err != nil {
		t.Fatal(err)
	}
	return plainClient{t, conn, inbox}
}

// clientOf is like [dhttest.Cluster.Client], with a timeout that allows for a busy machine.
func clientOf(t *testing.T, cluster *dhttest.Cluster) *client.Client {
	t.Helper()
	o := client.Options{Timeout: needs.Patience}
	for _, n := range cluster.Nodes {
		o.Servers = append(o.Servers, n.NATS)
	}
	c, err := client.Connect(o)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.Close() })
	return c
}

func plainClientOf(t *testing.T, n *dhttest.Node) plainClient {
	return newPlainClient(t, client.Options{Servers: []string{n.NATS}})
}

// want sends a request and compares a summary of the next reply: the error header's code, then each entry's status or
// code, and its value. A duplicate reply would fail the next call.
func (p plainClient) want(subject, message, want string) {
	p.t.Helper()
	if got := p.request(subject, message); got != want {
		p.t.Errorf("%s %.80s: got %.200q, want %q", subject, message, got, want)
	}
}

func (p plainClient) request(subject, message string) string {
	p.t.Helper()
	if err := p.conn.PublishRequest(subject, p.inbox.Subject, []byte(message)); err != nil {
		p.t.Fatal(err)
	}
	m, err := p.inbox.NextMsg(needs.Patience)
	if err != nil {
		return err.Error()
	}
	return p.summarize(m)
}

func (p plainClient) summarize(m *nats.Msg) string {
	p.t.Helper()
	answers, err := events.DecodeAnswers(m.Data)
	if err != nil {
		p.t.Fatal(err)
	}
	words := m.Header.Values(micro.ErrorCodeHeader)
	if (len(words) > 0) != (m.Header.Get(micro.ErrorHeader) != "") {
		p.t.Errorf("only one of the two error headers: %v", m.Header)
	}
	for _, a := range answers {
		if a.Code != "" {
			a.Status = events.Status(a.Code)
		}
		words = append(words, strings.TrimSpace(string(a.Status)+" "+string(a.Value)))
	}
	return strings.Join(words, ", ")
}

// atOneCopyAndThree runs test on clusters in which n2 is the first owner of the keys that begin with "2".
func atOneCopyAndThree(t *testing.T, test func(*testing.T, *dhttest.Cluster)) {
	if testing.Short() {
		t.Skip("slow")
	}
	t.Parallel()
	for _, copies := range []int{1, 3} {
		t.Run(fmt.Sprint(copies), func(t *testing.T) {
			test(t, dhttest.NewCluster(t, 3, dhttest.Copies(copies),
				func(c *configs.Config) { c.Nodes[1].Rule = `prefix "2"` }))
		})
	}
}

func TestAny_OneReplyWithTheOutcome(t *testing.T) {
	atOneCopyAndThree(t, func(t *testing.T, cluster *dhttest.Cluster) {
		for _, n := range cluster.Nodes {
			p := plainClientOf(t, n)
			p.want("dht.any.get", `{"key":"2"}`, "absent")
			p.want("dht.any.put", `{"key":"2","value":"a","quiet":true}`, "stored")
			p.want("dht.any.put", `{"key":"2","value":"4"}`, "stored")
			p.want("dht.any.update", `{"key":"2","update":"add","value":"1"}`, "stored 5")
			p.want("dht.any.update", `{"key":"2","update":"add","value":"1"}`, "stored 6")
			p.want("dht.any.update", `{"key":"2","update":"set","if":"absent","value":"x"}`, "unchanged")
			p.want("dht.any.put", `{"key":"a","value":"x"}`+"\n"+`{"key":"b","value":"y"}`, "stored, stored")
			p.want("dht.any.get", `{"key":"a","size":0}`+"\n"+`{"key":"2","size":0}`+"\n"+`{"key":"c"}`,
				"found x, found 6, absent")
			p.want("dht.any.update", `{"key":"2","update":"add","value":"1"}`+"\n"+`{"key":"a","update":"add","value":"1"}`,
				"409, stored 7, not-number")
			p.want("dht.any.put", "no\r\nJSON", "400, bad-request")
			p.want("dht.any.get", "", "400, bad-request")
			p.want("dht.any.delete", `{"key":"2"}`, "deleted")
			if m, err := p.inbox.NextMsg(50 * time.Millisecond); err == nil {
				t.Errorf("a second reply: %s", m.Data)
			}
		}
	})
}

func TestAny_LargeValues(t *testing.T) {
	atOneCopyAndThree(t, func(t *testing.T, cluster *dhttest.Cluster) {
		p, value := plainClientOf(t, cluster.Nodes[0]), strings.Repeat("v", events.MaxValue)
		p.want("dht.any.put", `{"key":"2"}`+"\n"+value, "stored")
		if got := p.request("dht.any.get", `{"key":"2"}`); got != "found "+value {
			t.Errorf("get: %.80s, want the value", got)
		}
		n := int(p.conn.MaxPayload())/len(value) + 1
		p.want("dht.any.get", strings.Repeat(`{"key":"2","size":0}`+"\n", n), "413"+strings.Repeat(", too-large", n))
	})
}

func TestAny_OwnerOfflineIsAFailure(t *testing.T) {
	if testing.Short() {
		t.Skip("slow")
	}
	t.Parallel()
	cluster := dhttest.NewCluster(t, 2, func(c *configs.Config) { c.Nodes[1].Rule = `prefix "2"` })
	p := plainClientOf(t, cluster.Nodes[0])
	lines := watchLines(t, p, "dht.any.get")
	cluster.Nodes[1].Stop()
	p.want("dht.any.get", `{"key":"2"}`, "503, owner-offline")
	if l := <-lines; len(l.Answers) != 1 || !strings.Contains(l.Answers[0].Detail, "offline") {
		t.Errorf("a monitor shows %+v, want an offline owner", l)
	}
	p.want("dht.any.put", `{"key":"1","value":"x"}`+"\n"+`{"key":"2","value":"x"}`, "503, stored, owner-offline")
}

func TestAny_RolesAndPrefixes(t *testing.T) {
	t.Parallel()
	l := newSecured(t)
	if err := l.Filled(t.Context()); err != nil {
		t.Fatal(err)
	}
	as := func(user string) plainClient {
		return newPlainClient(t, l.optionsOf(user))
	}
	as("writer").want("dht.any.put", `{"key":"k","value":"v"}`, "stored")
	alice := as("alice")
	alice.want("dht.user.alice.any.put", `{"key":"alice/k","value":"a"}`, "stored")
	alice.want("dht.user.alice.any.get", `{"key":"alice/k"}`, "found a")
	alice.want("dht.user.alice.any.get", `{"key":"alice/k","size":0}`+"\n"+`{"key":"k"}`, "409, refused")
	alice.want("dht.user.alice.any.update", `{"key":"alice/k","update":"rename","other":"k"}`, "409, refused")
	for user, subjects := range map[string][]string{
		"alice":   {"dht.any.get", "dht.any.put", "dht.user.writer.any.put"},
		"reader":  {"dht.any.put", "dht.any.delete", "dht.any.update", "dht.user.alice.any.put"},
		"monitor": {"dht.any.get"},
	} {
		for _, subject := range subjects {
			p := as(user)
			err := errors.Join(p.conn.Publish(subject, []byte(`{"key":"k"}`)), p.conn.Flush(), p.conn.LastError())
			if !errors.Is(err, nats.ErrPermissionViolation) {
				t.Errorf("%s publishes to %s: %v, want a permission violation", user, subject, err)
			}
		}
	}
	as("reader").want("dht.any.get", `{"key":"k"}`, "found v")
}

func TestAny_IsAMicroEndpoint(t *testing.T) {
	t.Parallel()
	p := plainClientOf(t, dhttest.NewCluster(t, 1).Nodes[0])
	p.want("dht.any.put", `{"key":"k","value":"v"}`, "stored")
	p.want("dht.any.put", `{"key":"","value":"v"}`, "400, bad-request")
	var info micro.Info
	var stats micro.Stats
	for subject, into := range map[string]any{"$SRV.INFO.dht": &info, "$SRV.STATS.dht": &stats} {
		m, err := p.conn.Request(subject, nil, needs.Patience)
		if err != nil || json.Unmarshal(m.Data, into) != nil {
			t.Fatalf("%s: %v, %v", subject, m, err)
		}
	}
	for _, op := range append(events.AnyOps(), events.GatewayOps()...) {
		if !slices.ContainsFunc(info.Endpoints, func(e micro.EndpointInfo) bool {
			return e.Subject == "dht.any."+string(op) && e.QueueGroup == "dht"
		}) {
			t.Errorf("no endpoint for %s in %+v", op, info.Endpoints)
		}
	}
	if !slices.ContainsFunc(stats.Endpoints, func(e *micro.EndpointStats) bool {
		return e.Name == "any-put" && e.NumRequests == 2 && e.NumErrors == 1 && e.LastError == "bad-request"
	}) {
		t.Errorf("the statistics do not count the puts")
	}
}

// A batch that cannot fit the reply is refused as a whole, also the values that were read first.
func TestAny_BatchOfLongValues(t *testing.T) {
	atOneCopyAndThree(t, func(t *testing.T, cluster *dhttest.Cluster) {
		p := plainClientOf(t, cluster.Nodes[0])
		value := strings.Repeat("v", int(p.conn.MaxPayload())*2/5)
		p.want("dht.any.put", `{"key":"2"}`+"\n"+value, "stored")

		const get = `{"key":"2","size":0}` + "\n"
		p.want("dht.any.get", strings.Repeat(get, 5)+`{"key":"none"}`, "413"+strings.Repeat(", too-large", 5)+", absent")
		if got := p.request("dht.any.get", get+get); got != "found "+value+", found "+value {
			t.Errorf("a batch that fits: got %.80s", got)
		}
	})
}

// An owner leaves a long value out of its first answer, and the sender then fetches it. That is no failure.
func TestMonitor_LongValueIsFound(t *testing.T) {
	atOneCopyAndThree(t, func(t *testing.T, cluster *dhttest.Cluster) {
		c := clientOf(t, cluster)
		broadcaster := c.Share(client.Options{Route: client.RouteBroadcast, Timeout: needs.Patience})
		defer broadcaster.Close()
		overTCP, err := client.ConnectTCP(t.Context(), cluster.Nodes[0].Redis, client.Options{Timeout: needs.Patience})
		if err != nil {
			t.Fatal(err)
		}
		defer overTCP.Close()
		lines := watchLines(t, plainClientOf(t, cluster.Nodes[2]), "dht.get")

		for _, size := range []int{10_000, 100_000, 900_000} {
			key := fmt.Append(nil, "2/", size)
			if _, err := c.Put(t.Context(), key, make([]byte, size), client.Level(events.LevelAll)); err != nil {
				t.Fatal(err)
			}
			for _, c := range []*client.Client{broadcaster, overTCP, c} {
				for _, r := range c.GetMany(t.Context(), [][]byte{key, key, key}) {
					if len(r.Value) != size {
						t.Fatalf("got %d of %d bytes: %v", len(r.Value), size, r.Err)
					}
				}
			}

			isFound := func(a monitor.Answer) bool { return a.Status == events.StatusFound }
			for l := (monitor.Line{}); string(l.Key) != string(key) || !slices.ContainsFunc(l.Answers, isFound); {
				l = nextRequestLine(t, lines)
				if slices.ContainsFunc(l.Answers, isFound) && fmt.Sprint("2/", l.Bytes) != string(l.Key) {
					t.Errorf("the monitor shows %d bytes for %s", l.Bytes, l.Key)
				}
			}
		}

		nodes, err := c.Status(t.Context())
		for _, n := range nodes {
			if failed := n.Info.Requests[events.OpGet][events.StatusError]; failed > 0 || !n.Up {
				t.Errorf("%s counts %d failed gets; up: %t", n.Name, failed, n.Up)
			}
		}
		if err != nil {
			t.Error(err)
		}
	})
}

// watchLines runs a monitor, and returns once every node publishes its answers.
func watchLines(t *testing.T, p plainClient, pattern string) <-chan monitor.Line {
	t.Helper()
	filter, err := monitor.NewFilter(events.NewSubjects(""), pattern)
	if err != nil {
		t.Fatal(err)
	}
	leases, err := p.conn.SubscribeSync("dht.watch")
	if err != nil {
		t.Fatal(err)
	}
	lines := make(chan monitor.Line, 1000)
	ctx, cancel := context.WithCancel(t.Context())
	var wg sync.WaitGroup
	t.Cleanup(func() { cancel(); wg.Wait() })
	wg.Go(func() {
		_ = monitor.Watch(ctx, p.conn, filter, 0, func(l monitor.Line) error { lines <- l; return nil })
	})
	for range 2 { // by the second lease, the nodes have received the first
		if _, err := leases.NextMsg(needs.Patience); err != nil {
			t.Fatal(err)
		}
	}
	return lines
}

// The monitor joins only answers that arrive close together, so on a busy machine a request may take several lines.
// The strict twin is TestCorrelator_AnyRequestIsOneLine, in package monitor.
func TestAny_MonitorShowsEachRequestUnderItsSubject(t *testing.T) {
	atOneCopyAndThree(t, func(t *testing.T, cluster *dhttest.Cluster) {
		lines := watchLines(t, plainClientOf(t, cluster.Nodes[2]), "")
		p := plainClientOf(t, cluster.Nodes[0])
		for _, step := range [][4]string{
			{"dht.any.put", `{"key":"2","value":"v"}`, "stored", "stored"},
			{"dht.any.get", `{"key":"2"}`, "found v", "found"},
			{"dht.any.delete", `{"key":"2"}`, "deleted", "deleted"},
		} {
			p.want(step[0], step[1], step[2])
			isOutcome := func(a monitor.Answer) bool { return string(a.Status) == step[3] }
			for shown := false; !shown; {
				l := nextRequestLine(t, lines)
				if l.Subject != "dht.any."+string(l.Op) || string(l.Key) != "2" {
					t.Errorf("a request is shown as %+v", l)
				}
				shown = l.Subject == step[0] && slices.ContainsFunc(l.Answers, isOutcome)
			}
		}
	})
}

// nextRequestLine returns the next line that shows a request.
func nextRequestLine(t *testing.T, lines <-chan monitor.Line) monitor.Line {
	t.Helper()
	for hang := time.After(needs.Patience); ; {
		select {
		case l := <-lines:
			if l.Op != "" {
				return l
			}
		case <-hang:
			t.Fatal("the monitor does not show the request")
		}
	}
}

// TestBus_OneInboxForManyWrites sends writes without an ID that share a reply subject.
func TestBus_OneInboxForManyWrites(t *testing.T) {
	atOneCopyAndThree(t, func(t *testing.T, cluster *dhttest.Cluster) {
		p := plainClientOf(t, cluster.Nodes[0])
		m, err := clientOf(t, cluster).Map(t.Context())
		if err != nil {
			t.Fatal(err)
		}

		// A node that has missed a write answers its resend with unknown. A client takes the coordinator's answer, but
		// this test takes the next one.
		for _, n := range cluster.Nodes {
			needs.Eventually(t, func() error {
				_, err := p.conn.Request("dht.node."+n.Name+".info", nil, needs.Patience)
				return err
			})
		}

		for _, watched := range []bool{false, true} { // while they are watched, nodes give requests an ID
			if watched {
				if _, err := p.conn.Request("dht.node.n2.watch", nil, needs.Patience); err != nil {
					t.Fatal(err)
				}
			}
			for _, value := range []string{"7", "b", "7", "0"} {
				p.want("dht.put", `{"key":"2","quiet":true,"value":"`+value+`"}`, "stored")
				p.want("dht.any.get", `{"key":"2"}`, "found "+value)
			}
			add := func(value, fields, want string) {
				t.Helper()
				p.want("dht.update", `{"key":"2","quiet":true,"update":"add","value":"`+value+`"`+fields+`}`, want)
			}
			add("1", "", "stored 1")
			add("1", "", "stored 2")
			add("1", `,"sent":1`, "stored 2")
			// The original of this resend may have come before the last write.
			p.want("dht.node.n2.update", `{"key":"2","update":"add","value":"5","sent":1}`, "unknown")
			named := fmt.Sprintf(`,"map":"%s"`, m.ID())
			add("2", named, "stored 4")
			add("2", named, "stored 4") // a library's message, delivered twice
			add("3", named, "stored 7")
			id := fmt.Sprintf(`,"id":"%v"`, watched)
			add("1", id, "stored 8")
			add("1", id, "stored 8")
		}
	})
}

// Gets that arrive together get the same replies as lone ones, and each is counted once.
func TestAny_BurstOfGets(t *testing.T) {
	atOneCopyAndThree(t, func(t *testing.T, cluster *dhttest.Cluster) {
		p := plainClientOf(t, cluster.Nodes[0])
		long := strings.Repeat("v", 300<<10)
		p.want("dht.any.put", `{"key":"short","value":"v"}`, "stored")
		p.want("dht.any.put", `{"key":"long"}`+"\n"+long, "stored")
		p.want("dht.any.put", `{"key":"deleted","value":"v"}`, "stored")
		p.want("dht.any.delete", `{"key":"deleted"}`, "deleted")

		p.wantInBurst(map[string]string{
			`{"key":"short"}`:                           "found v",
			`{"key":"short","head":true}`:               "found",
			`{"key":"short","level":"one"}`:             "found v",
			`{"key":"long"}`:                            "found " + long,
			`{"key":"deleted"}`:                         "absent",
			`{"key":"none"}`:                            "absent",
			`{"key":""}`:                                "400, bad-request",
			`{"key":"short"}` + "\n" + `{"key":"none"}`: "found v, absent",
		})

		// The first answers do not decide the get of an expired key.
		expired := map[string]string{}
		for i := range 20 {
			p.want("dht.any.put", fmt.Sprintf(`{"key":"expired/%d","value":"v","expires":1000000000000}`, i), "stored")
			expired[fmt.Sprintf(`{"key":"expired/%d"}`, i)] = "absent"
		}
		c := clientOf(t, cluster)
		before := countGets(t, c)
		sent := p.wantInBurst(expired)
		if got := countGets(t, c) - before; got != int64(sent) {
			t.Errorf("%d gets were counted as %d", sent, got)
		}
	})
}

// wantInBurst sends each get several times without waiting, and checks the replies. It returns their number.
func (p plainClient) wantInBurst(want map[string]string) (sent int) {
	p.t.Helper()
	messages := slices.Repeat(slices.Sorted(maps.Keys(want)), 10)
	inbox := p.conn.NewInbox() + "."
	replies, err := p.conn.SubscribeSync(inbox + "*")
	if err != nil {
		p.t.Fatal(err)
	}
	for i, message := range messages {
		if err := p.conn.PublishRequest("dht.any.get", fmt.Sprint(inbox, i), []byte(message)); err != nil {
			p.t.Fatal(err)
		}
	}

	answered := map[string]bool{}
	for range messages {
		m, err := replies.NextMsg(needs.Patience)
		if err != nil {
			p.t.Fatal(err)
		}
		i, _ := strconv.Atoi(strings.TrimPrefix(m.Subject, inbox))
		if got := p.summarize(m); got != want[messages[i]] || answered[m.Subject] {
			p.t.Errorf("%s: got %.80q, want %.80q once", messages[i], got, want[messages[i]])
		}
		answered[m.Subject] = true
	}
	return len(messages)
}

// countGets returns the number of gets in the cluster's statistics.
func countGets(t *testing.T, c *client.Client) (n int64) {
	t.Helper()
	nodes, err := c.Status(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	for _, node := range nodes {
		for _, count := range node.Info.Load.Requests[events.OpGet] {
			n += count
		}
		n -= node.Info.Load.Beside
	}
	return n
}
