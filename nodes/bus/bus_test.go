package bus_test

import (
	"encoding/json"
	"fmt"
	"os"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"go.uber.org/goleak"

	"dht/events"
	"dht/nodes/nodetest/needs"
)

// TestMain lets the test binary run as a node; see startProcess.
func TestMain(m *testing.M) {
	needs.Isolate()
	if text := os.Getenv("DHT_TEST_NODE"); text != "" {
		if err := runProcess(text); err != nil {
			fmt.Fprintln(os.Stderr, err)
			os.Exit(1)
		}
		return
	}
	needs.Overlap()
	goleak.VerifyTestMain(m)
}

// head is an answer as decoded by a generic JSON library.
type head struct {
	Node, Status, Reason, Code, Error, Key, Map string
	Owner                                       int
	Owners                                      []string
	Size                                        *int
	More                                        bool
	value                                       string
}

func read(t *testing.T, m *nats.Msg) head {
	t.Helper()
	line, value, _ := strings.Cut(string(m.Data), "\n")
	h := head{value: value}
	if err := json.Unmarshal([]byte(line), &h); err != nil {
		t.Fatalf("answer %q: %v", m.Data, err)
	}
	return h
}

// repliesByNode sends a request like `nats req SUBJECT TEXT --replies N`, and returns the replies by node name.
func repliesByNode(t *testing.T, conn *nats.Conn, subject, text string, n int) map[string]head {
	t.Helper()
	inbox := conn.NewRespInbox()
	sub, err := conn.SubscribeSync(inbox)
	if err != nil {
		t.Fatal(err)
	}
	defer sub.Unsubscribe()
	if err := conn.PublishRequest(subject, inbox, []byte(text)); err != nil {
		t.Fatal(err)
	}
	answers := map[string]head{}
	for range n {
		m, err := sub.NextMsg(needs.Patience)
		if err != nil {
			t.Fatalf("%s: %d of %d answers: %v", subject, len(answers), n, err)
		}
		h := read(t, m)
		answers[h.Node] = h
	}
	return answers
}

func TestServer_HandwrittenJSON(t *testing.T) {
	if testing.Short() {
		t.Skip("slow")
	}
	t.Parallel()
	conn, _ := serveThree(t)
	put := repliesByNode(t, conn, "dht.put", `{"key":"lamp","value":"hello"}`, 3)
	if put["linux"].Status != "stored" || put["linux"].Owner != 1 {
		t.Errorf("put: linux replied %+v, want stored as the first owner", put["linux"])
	}
	if mac := put["mac"]; mac.Status != "not-stored" || mac.Reason != `does not begin with "m"` ||
		fmt.Sprint(mac.Owners) != "[linux]" {
		t.Errorf("put: mac replied %+v, want not-stored with its reason and the owner", mac)
	}
	if android := put["android"]; android.Reason != "linux comes first" || android.Owner != 0 {
		t.Errorf("put: android replied %+v, want the reason that linux comes first", android)
	}
	get := repliesByNode(t, conn, "dht.get", `{"key":"lamp"}`, 3)
	if get["linux"].Status != "found" || get["linux"].value != "hello" || *get["linux"].Size != 5 {
		t.Errorf("get: linux replied %+v, want hello", get["linux"])
	}
	if get["mac"].Status != "not-stored" {
		t.Errorf("get: mac replied %+v, want not-stored", get["mac"])
	}
	keys := repliesByNode(t, conn, "dht.node.linux.keys", "", 1)
	if keys[""].Key != "lamp" {
		t.Errorf("keys: got %+v, want lamp", keys)
	}
	if deleted := repliesByNode(t, conn, "dht.delete", `{"key":"lamp"}`, 3); deleted["linux"].Status != "deleted" {
		t.Errorf("delete: linux replied %+v, want deleted", deleted["linux"])
	}
	if addressed := repliesByNode(t, conn, "dht.node.linux.get", `{"key":"lamp"}`, 1); addressed["linux"].Status != "deleted" {
		t.Errorf("addressed get: got %+v, want deleted", addressed)
	}
}

func TestServer_Info(t *testing.T) {
	if testing.Short() {
		t.Skip("slow")
	}
	t.Parallel()
	conn, _ := serveThree(t)
	for _, text := range []string{"", "{}"} {
		for name, h := range repliesByNode(t, conn, "dht.info", text, 3) {
			if name == "" || !strings.HasPrefix(h.Map, "1-") {
				t.Errorf("info request %q: got %+v, want a node name and a map of epoch 1", text, h)
			}
		}
	}
	m, err := conn.Request("dht.node.mac.info", nil, needs.Patience)
	if err != nil {
		t.Fatal(err)
	}
	info, err := events.DecodeInfo(m.Data)
	if err != nil || info.Rule != `prefix "m"` || len(info.Cluster.Nodes) != 3 ||
		info.Cluster.Nodes[2].Rule != "otherwise" {
		t.Errorf("%s is decoded as %+v, %v; want the rule of mac and the whole map", m.Data, info, err)
	}
}

func TestServer_MalformedIsAnsweredAndChangesNothing(t *testing.T) {
	if testing.Short() {
		t.Skip("slow")
	}
	t.Parallel()
	conn, _ := serveThree(t)
	for _, text := range []string{"", "hello", `{"key":"lamp"`, "{\"key\":\"lamp\",\"size\":3}\nab",
		"{\"key\":\"lamp\",\"value\":\"x\"}\n{\"key\":\"light\",\"value64\":\"%\"}"} {
		for name, h := range repliesByNode(t, conn, "dht.put", text, 3) {
			if h.Status != "error" || h.Code != "bad-request" || h.Error == "" {
				t.Errorf("%s replied to %q with %+v, want bad-request", name, text, h)
			}
		}
	}
	if got := repliesByNode(t, conn, "dht.node.linux.get", `{"key":"lamp"}`, 1)["linux"]; got.Status != "absent" {
		t.Errorf("lamp is %s, want absent: part of a malformed message was executed", got.Status)
	}
}

func TestServer_ManyEntriesOneMessage(t *testing.T) {
	if testing.Short() {
		t.Skip("slow")
	}
	t.Parallel()
	conn, _ := serveThree(t)
	const put = "{\"key\":\"l1\",\"size\":3}\none{\"key\":\"m1\",\"size\":3}\ntwo{\"key\":\"l2\"}\nthree"
	repliesByNode(t, conn, "dht.put", put, 3)
	m, err := conn.Request("dht.node.linux.get",
		[]byte("{\"key\":\"l1\",\"size\":0}\n{\"key\":\"m1\",\"size\":0}\n{\"key\":\"l2\"}"), 5*time.Second)
	if err != nil {
		t.Fatal(err)
	}
	answers, err := events.DecodeAnswers(m.Data)
	if err != nil || len(answers) != 3 || string(answers[0].Value) != "one" ||
		answers[1].Status != events.StatusNotStored || string(answers[2].Value) != "three" {
		t.Errorf("got %q, %v; want one, not-stored, three", m.Data, err)
	}
}

func TestServer_AnswersThatDoNotFitAreRefused(t *testing.T) {
	if testing.Short() {
		t.Skip("slow")
	}
	t.Parallel()
	conn, _ := serveThree(t)
	value := strings.Repeat("x", 600<<10)
	var gets []events.Request
	for i := range 2 {
		key := fmt.Sprint("l", i)
		repliesByNode(t, conn, "dht.put", `{"key":"`+key+`","value":"`+value+`"}`, 3)
		gets = append(gets, events.Request{Key: []byte(key)})
	}
	m, err := conn.Request("dht.node.linux.get", events.AppendRequests(nil, gets...), needs.Patience)
	if err != nil {
		t.Fatal(err)
	}
	answers, err := events.DecodeAnswers(m.Data)
	if err != nil || len(answers) != 2 || answers[0].Code != events.ErrTooLarge || answers[1].Code != events.ErrTooLarge {
		t.Errorf("got %.300q, %v; want too-large twice", m.Data, err)
	}
}

// An update that returns old values is rejected before it changes anything if the reply might not fit into a message.
func TestServer_OldValuesAreNotLost(t *testing.T) {
	if testing.Short() {
		t.Skip("slow")
	}
	t.Parallel()
	conn, _ := serveThree(t)
	repliesByNode(t, conn, "dht.put", `{"key":"l0","value":"zero"}`, 3)
	old := func(key string) events.Request {
		return events.Request{Key: []byte(key), Update: events.UpdateDelete, Old: true}
	}
	for _, step := range []struct {
		reqs []events.Request
		code events.Code
	}{{[]events.Request{old("l0"), old("l1")}, events.ErrTooLarge}, {[]events.Request{old("l0")}, ""}} {
		m, err := conn.Request("dht.node.linux.update", events.AppendRequests(nil, step.reqs...), needs.Patience)
		if err != nil {
			t.Fatal(err)
		}
		answers, err := events.DecodeAnswers(m.Data)
		if err != nil || len(answers) != 1 || answers[0].Code != step.code ||
			step.code == "" && string(answers[0].Value) != "zero" {
			t.Errorf("unexpected reply %.300q: %v", m.Data, err)
		}
	}
}

// Every request that was delivered before Close gets its answer.
func TestServer_CloseAnswersWhatIsInFlight(t *testing.T) {
	if testing.Short() {
		t.Skip("slow")
	}
	t.Parallel()
	conn, servers := serveThree(t)
	const requests = 500
	answered := make(chan struct{}, requests)
	inbox := conn.NewRespInbox()
	if _, err := conn.Subscribe(inbox, func(*nats.Msg) { answered <- struct{}{} }); err != nil {
		t.Fatal(err)
	}
	for i := range requests {
		if err := conn.PublishRequest("dht.node.linux.put", inbox,
			fmt.Appendf(nil, `{"key":"l%d","value":"x"}`, i)); err != nil {
			t.Fatal(err)
		}
	}
	if err := conn.Flush(); err != nil {
		t.Fatal(err)
	}
	var closing sync.WaitGroup
	for range 2 { // idempotent, and safe to call twice at once
		closing.Go(func() { servers[0].Close() })
	}
	closing.Wait()
	limit := time.After(needs.Patience)
	for i := range requests {
		select {
		case <-answered:
		case <-limit:
			t.Fatalf("%d of %d requests were answered", i, requests)
		}
	}
}

// Close does not drain a disconnected connection, which would take ten seconds.
func TestServer_CloseWithoutAServer(t *testing.T) {
	needs.VirtualTime(t, func(t *testing.T) {
		dial, stop := inProcess(t)
		conn := dial()
		server := serveOn(t, conn, onlyLinux(t), "linux")
		gone := conn.StatusChanged(nats.RECONNECTING)
		stop()
		<-gone
		began := time.Now()
		server.Close()
		if took := time.Since(began); took > 3*time.Second {
			t.Errorf("closing took %v", took)
		}
	})
}

func BenchmarkServer_AddressedGet(b *testing.B) {
	benchmark(b, "dht.node.linux.get", `{"key":"lamp"}`)
}

func BenchmarkServer_AddressedPut(b *testing.B) {
	benchmark(b, "dht.node.linux.put", `{"key":"lamp","value":"hello"}`)
}

func benchmark(b *testing.B, subject, message string) {
	server, m := brokerAndMap(b)
	serve(b, server, m, "linux")
	conn := connect(b, server)
	b.SetParallelism(32)
	b.ReportAllocs()
	b.ResetTimer()
	b.RunParallel(func(pb *testing.PB) {
		for pb.Next() {
			if _, err := conn.Request(subject, []byte(message), 5*time.Second); err != nil {
				b.Error(err)
				return
			}
		}
	})
}
