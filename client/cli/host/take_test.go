package host_test

import (
	"bytes"
	"encoding/json"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"dht/client"
	"dht/client/dhttest"
	"dht/client/monitor"
	"dht/events"
	"dht/nodes/nodetest/needs"
)

// takenJob is a reply on dht.any.take.
type takenJob struct {
	Status, Key, Code, Error string
	Version                  events.Version
	Due, Tries               int64
	Later, Ignored           int
	value                    string
}

func requestJob(conn *nats.Conn, subject, request string) (j takenJob) {
	m, err := conn.Request(subject, []byte(request), needs.Patience)
	if err != nil {
		return takenJob{Code: "no reply", Error: err.Error()}
	}
	head, value, _ := bytes.Cut(m.Data, []byte("\n"))
	if err := json.Unmarshal(head, &j); err != nil {
		return takenJob{Code: "no JSON", Error: string(m.Data)}
	}
	j.value = string(value)
	return j
}

// take waits for a job of mail/, and fails the test without one.
func (p plainClient) take(lease time.Duration) takenJob {
	p.t.Helper()
	request := fmt.Sprintf(`{"prefix":"mail/","lease":%d,"wait":30000}`, lease.Milliseconds())
	j := requestJob(p.conn, "dht.any.take", request)
	if j.Status != "found" {
		p.t.Fatalf("got %+v, want a job", j)
	}
	return j
}

// finish returns the commit that finishes j.
func (j takenJob) finish() string {
	return fmt.Sprintf(`{"key":%q,"update":"delete","if":"version","before":"%s"}`, j.Key, j.Version)
}

// inEachCluster runs test on three nodes that share the keys evenly, with one copy and with three.
func inEachCluster(t *testing.T, test func(*testing.T, *dhttest.Cluster)) {
	if testing.Short() {
		t.Skip("slow")
	}
	t.Parallel()
	for _, copies := range []int{1, 3} {
		t.Run(fmt.Sprint(copies), func(t *testing.T) { test(t, dhttest.NewCluster(t, 3, dhttest.Copies(copies))) })
	}
}

func TestTake_EachJobGoesToOneWorker(t *testing.T) {
	inEachCluster(t, func(t *testing.T, cluster *dhttest.Cluster) {
		const jobs, workers = 120, 6
		c := clientOf(t, cluster)
		var running sync.WaitGroup
		for w := range workers {
			p := plainClientOf(t, cluster.Nodes[w%3])
			running.Go(func() {
				for range jobs / workers {
					j := requestJob(p.conn, "dht.any.take", `{"prefix":"mail/","lease":600000,"wait":30000}`)
					if j.Tries != 1 {
						t.Errorf("got %+v, want a job's first try", j)
						return
					}
					p.want("dht.any.commit", j.finish()+"\n"+`{"key":"sent","update":"add","value":"1"}`, "stored")
				}
			})
		}
		for i := range jobs {
			putAll(t, c, map[string]string{fmt.Sprint("mail/", i): `{"due":0}`})
		}
		running.Wait()

		if r, err := c.Get(t.Context(), []byte("sent")); err != nil || string(r.Value) != fmt.Sprint(jobs) {
			t.Errorf("%s jobs were finished, want %d; %v", r.Value, jobs, err)
		}
	})
}

func TestTake_LeaseAndTries(t *testing.T) {
	inEachCluster(t, func(t *testing.T, cluster *dhttest.Cluster) {
		c := clientOf(t, cluster)
		p := plainClientOf(t, cluster.Nodes[1])

		// The first is too long for the home's watch, and is not due.
		tomorrow := time.Now().Add(24 * time.Hour).UnixMilli()
		long := fmt.Sprintf(`{"due":%d}%s`, tomorrow, strings.Repeat("x", 100_000))
		p.want("dht.any.take", `{"prefix":"mail/"}`, "absent")
		putAll(t, c, map[string]string{"mail/long": long, "mail/note": "no job", "mailbox": `{"due":0}`})
		_, err := c.Put(t.Context(), []byte("mail/7"), []byte(`{"due":0,"to":"ann"}raw`), client.ExpireAt(tomorrow))
		if err != nil {
			t.Fatal(err)
		}

		first := p.take(100 * time.Millisecond)
		second := p.take(time.Hour)
		want := fmt.Sprintf(`{"due":%d,"tries":2,"to":"ann"}raw`, second.Due)
		if first.Key != "mail/7" || second.Tries != 2 || second.value != want || second.Due < first.Due+3_600_000 {
			t.Errorf("got %+v and then %+v, want the second try after the first lease", first, second)
		}
		if r, err := c.Get(t.Context(), []byte("mail/7")); err != nil || string(r.Value) != want || r.Expires != tomorrow {
			t.Errorf("the job is %+v, %v; want %s with its TTL", r, err, want)
		}

		needs.Eventually(t, func() error {
			j := requestJob(p.conn, "dht.any.take", `{"prefix":"mail/"}`)
			if j.Status != "absent" || j.Later != 2 || j.Ignored != 1 {
				return fmt.Errorf("got %+v, want two later jobs and one other key", j)
			}
			return nil
		})
		if r, err := c.Get(t.Context(), []byte("mail/long")); err != nil || string(r.Value) != long {
			t.Errorf("the job that is not due has changed: %.40s, %v", r.Value, err)
		}
		p.want("dht.any.commit", first.finish(), "unchanged")
		p.want("dht.any.commit", second.finish(), "stored")
	})
}

func TestTake_CountsInTheInfo(t *testing.T) {
	inEachCluster(t, func(t *testing.T, cluster *dhttest.Cluster) {
		c := clientOf(t, cluster)
		putAll(t, c, map[string]string{
			"mail/1":      `{"due":0}`,
			"mail/2":      `{"due":0}`,
			"mail/later":  `{"due":4000000000000}`,
			"mail/parked": `{"failed":1,"tries":10}`,
			"mail/note":   "text",
		})
		plainClientOf(t, cluster.Nodes[0]).take(time.Hour)

		needs.Eventually(t, func() error {
			nodes, err := c.Status(t.Context())
			queues := monitor.Queues(nodes)
			if len(queues) == 1 && queues[0].Overdue > 0 {
				want := events.QueueInfo{Prefix: "mail/", Due: 1, Later: 2, Failed: 1, Ignored: 1, Overdue: queues[0].Overdue}
				if queues[0] == want {
					return nil
				}
			}
			return fmt.Errorf("got %+v, %v; want an overdue job, two later ones, and one that has failed", queues, err)
		})
	})
}

// Whichever node is the home, the jobs of the others flow, and keep their leases.
func TestTake_WhileANodeIsOff(t *testing.T) {
	inEachCluster(t, func(t *testing.T, cluster *dhttest.Cluster) {
		c := clientOf(t, cluster)
		for i, n := range cluster.Nodes {
			p := plainClientOf(t, cluster.Nodes[(i+1)%3])
			enqueued := map[string]bool{}
			n.Stop()
			for k := range 9 { // at one copy, some cannot be stored
				key := fmt.Sprint("mail/", i, k)
				_, err := c.Put(t.Context(), []byte(key), []byte(`{"due":0}`))
				enqueued[key] = err == nil
			}

			for _, isStored := range enqueued {
				if !isStored {
					continue
				}
				if j := p.take(time.Hour); j.Tries != 1 || !enqueued[j.Key] {
					t.Errorf("without %s: got %+v, want a first try of one of %v", n.Name, j, enqueued)
				}
			}
			n.Start()
		}
	})
}

// A worker that has gone costs its job no lease and no try.
func TestTake_WorkerHasGone(t *testing.T) {
	needs.Time(t)
	t.Parallel()
	cluster := dhttest.NewCluster(t, 1)
	p := plainClientOf(t, cluster.Nodes[0])
	inbox, err := p.conn.SubscribeSync(p.conn.NewInbox())
	if err != nil {
		t.Fatal(err)
	}
	for range 3 {
		_ = p.conn.PublishRequest("dht.any.take", inbox.Subject, []byte(`{"prefix":"mail/","lease":86400000,"wait":30000}`))
	}
	p.want("dht.any.take", `{"prefix":"mail/","wait":100}`, "absent")

	_ = inbox.Unsubscribe()
	p.want("dht.any.put", `{"key":"mail/1","value":"{\"due\":0}"}`, "stored")
	if j := p.take(time.Hour); j.Tries != 1 {
		t.Errorf("got %+v, want the first try", j)
	}
}

func TestTake_NodeStops(t *testing.T) {
	needs.Time(t)
	t.Parallel()
	cluster := dhttest.NewCluster(t, 1)
	p := plainClientOf(t, cluster.Nodes[0])
	_ = p.conn.PublishRequest("dht.any.take", p.inbox.Subject, []byte(`{"prefix":"mail/","wait":30000}`))
	p.want("dht.any.take", `{"prefix":"mail/","wait":100}`, "absent")

	start := time.Now()
	cluster.Nodes[0].Stop()
	m, err := p.inbox.NextMsg(needs.Patience)
	if err != nil || p.summarize(m) != "absent" || time.Since(start) > 25*time.Second {
		t.Errorf("after %v: got %v, %v; want an early end without a job", time.Since(start), m, err)
	}
}

func TestTake_Refusals(t *testing.T) {
	needs.Time(t)
	t.Parallel()
	l := newSecured(t)
	admin := l.connect(t, "admin")
	putAll(t, admin, map[string]string{"alice/mail/1": `{"due":0}`, "bob/mail/1": `{"due":0}`, "alice": `{"due":0}`})
	conn := l.logInToNATS(t, "alice")
	take := func(request string) takenJob { return requestJob(conn, "dht.user.alice.any.take", request) }

	for request, want := range map[string]events.Code{
		``:                                      events.ErrBadRequest,
		`{"prefix":"alice/mail"}`:               events.ErrBadRequest,
		`{"prefix":"alice/","lease":30}`:        events.ErrBadRequest,
		`{"prefix":"alice/","lease":9e18}`:      events.ErrBadRequest,
		`{"prefix":"alice/","lease":86400001}`:  events.ErrBadRequest,
		`{"prefix":"alice/","wait":-1}`:         events.ErrBadRequest,
		`{"prefix":"alice/","wait":30001}`:      events.ErrBadRequest,
		`{"prefix":"alice/","key":"alice/a/1"}`: events.ErrBadRequest,
		`{"prefix":"bob/mail/"}`:                events.ErrRefused,
		`{"prefix":"/"}`:                        events.ErrRefused,
	} {
		if j := take(request); j.Code != string(want) {
			t.Errorf("%s: got %+v, want %s", request, j, want)
		}
	}

	if j := take(`{"prefix":"alice/","wait":30000}`); j.Key != "alice/mail/1" || j.Tries != 1 {
		t.Errorf("got %+v, want alice's job", j)
	}
	l.wantAuthor(t, "alice/mail/1", "^alice, $")
	if r, err := admin.Get(t.Context(), []byte("bob/mail/1")); err != nil || string(r.Value) != `{"due":0}` {
		t.Errorf("bob's job is %s, %v; want it untouched", r.Value, err)
	}

	// A job must fit in its reply, or it would use up its tries unseen.
	putAll(t, admin, map[string]string{"alice/large/1": `{"due":0}` + strings.Repeat("x", events.MaxValue-20)})
	if j := take(`{"prefix":"alice/large/","wait":500}`); j.Code != string(events.ErrTooLarge) {
		t.Errorf("a job of a megabyte: got %.200v, want ErrTooLarge", j)
	}
}
