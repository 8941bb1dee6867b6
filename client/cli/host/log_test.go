package host_test

import (
	"encoding/json"
	"fmt"
	"strings"
	"sync"
	"testing"

	"github.com/nats-io/nats.go"

	"dht/client"
	"dht/client/dhttest"
	"dht/client/monitor"
	"dht/events"
	"dht/events/eventlog"
	"dht/nodes/nodetest/needs"
)

// logPage is a reply on dht.any.read.
type logPage struct {
	Entries []struct {
		Number  int64
		Value   string
		Omitted bool
	}
	Last, Missed         int64
	Next                 json.RawMessage
	Code, Subcode, Error string
}

func requestPage(conn *nats.Conn, subject, request string) (page logPage) {
	m, err := conn.Request(subject, []byte(request), needs.Patience)
	if err != nil {
		return logPage{Code: "no reply", Error: err.Error()}
	}
	if err := json.Unmarshal(m.Data, &page); err != nil || (page.Code == "") != (m.Header == nil) {
		return logPage{Code: "invalid reply", Error: fmt.Sprint(m.Header, string(m.Data))}
	}
	return page
}

func (page logPage) String() string {
	words := strings.Fields(page.Code + " " + page.Subcode)
	for _, e := range page.Entries {
		words = append(words, fmt.Sprintf("%d:%.9s", e.Number, e.Value))
	}
	return strings.Join(words, " ")
}

// wantPage reads a page, compares its summary, and returns the next request.
func (p plainClient) wantPage(request, want string) string {
	p.t.Helper()
	page := requestPage(p.conn, "dht.any.read", request)
	if page.String() != want {
		p.t.Errorf("%s: got %q, want %q; %s", request, page, want, page.Error)
	}
	return string(page.Next)
}

func logLine(value string) string {
	return fmt.Sprintf(`{"key":"audit/","update":"log","value":%q}`+"\n", value)
}

func (p plainClient) appendToLog(values ...string) {
	p.t.Helper()
	var message strings.Builder
	for _, value := range values {
		message.WriteString(logLine(value))
	}
	p.want("dht.any.commit", message.String(), "stored")
}

func (p plainClient) deleteEntries(numbers ...int64) {
	p.t.Helper()
	for _, n := range numbers {
		p.want("dht.any.delete", fmt.Sprintf(`{"key":%q}`, eventlog.Key([]byte("audit/"), n)), "deleted")
	}
}

func TestLog_ReaderGetsEachEntryInOrder(t *testing.T) {
	inEachCluster(t, func(t *testing.T, cluster *dhttest.Cluster) {
		const writers, each = 6, 20
		var running sync.WaitGroup
		defer running.Wait()
		for w := range writers {
			p := plainClientOf(t, cluster.Nodes[w%3])
			running.Go(func() {
				for i := range each {
					own := fmt.Sprintf(`{"key":"own/%d/%d","update":"set","value":"","if":"absent"}`+"\n", w, i)
					p.want("dht.any.commit", logLine(fmt.Sprint(w, " ", i))+own, "stored")
					p.want("dht.any.commit", logLine("twice")+own, "unchanged")
				}
			})
		}

		p := plainClientOf(t, cluster.Nodes[0])
		var last int64
		var written [writers]int
		for next := `{"prefix":"audit/","after":0,"limit":7,"wait":30000}`; last < writers*each; {
			page := requestPage(p.conn, "dht.any.read", next)
			if page.Code != "" || len(page.Entries) > 7 {
				t.Fatalf("%s: got %v; %s", next, page, page.Error)
			}
			for _, e := range page.Entries {
				var w, i int
				if _, err := fmt.Sscan(e.Value, &w, &i); err != nil || e.Number != last+1 || i != written[w] {
					t.Fatalf("got %+v after entry %d, and after %v of each writer", e, last, written)
				}
				last++
				written[w]++
			}
			next = string(page.Next)
		}
	})
}

func TestLog_AnswerOfACommit(t *testing.T) {
	inEachCluster(t, func(t *testing.T, cluster *dhttest.Cluster) {
		p := plainClientOf(t, cluster.Nodes[0])
		p.appendToLog("a")
		others := `{"key":"n","update":"add","value":"7"}` + "\n" + `{"key":"other/","update":"log","value":""}` + "\n"
		m, err := p.conn.Request("dht.any.commit", []byte(logLine("b")+others+logLine("c")), needs.Patience)
		if err != nil {
			t.Fatal(err)
		}

		const results = `"results":[{"sum":"2"},{"sum":"7"},{"sum":"1"},{"sum":"3"}]`
		if got := string(m.Data); !strings.Contains(got, results) || !strings.Contains(got, "audit/0000000000000003") {
			t.Errorf("got %s, want %s and the last entry's key", got, results)
		}
		nodes, err := clientOf(t, cluster).Status(t.Context())
		if got := fmt.Sprint(monitor.Logs(nodes)); err != nil || got != "[{audit/ 3} {other/ 1}]" {
			t.Errorf("the nodes report %s, %v; want the last numbers of both logs", got, err)
		}
	})
}

func TestLog_RefusedAtEveryMatch(t *testing.T) {
	needs.Time(t)
	t.Parallel()
	cluster := dhttest.NewCluster(t, 2, dhttest.Copies(int(events.EveryMatch)))
	page := requestPage(plainClientOf(t, cluster.Nodes[0]).conn, "dht.any.commit", logLine("a"))
	if page.Subcode != string(events.SubcodeNotAtomic) {
		t.Errorf("got %v, want not-atomic; %s", page, page.Error)
	}
}

func TestLog_Gap(t *testing.T) {
	inEachCluster(t, func(t *testing.T, cluster *dhttest.Cluster) {
		p := plainClientOf(t, cluster.Nodes[0])
		p.wantPage(`{"prefix":"audit/"}`, "")
		p.appendToLog("a", "b", "c", "d", "e", "f")
		p.deleteEntries(1, 3, 4, 6)
		putAll(t, clientOf(t, cluster), map[string]string{"audit/0000000000000003.note": "", "audit/readme": ""})

		p.wantPage(`{"prefix":"audit/","after":0}`, "not-found log-gap")
		next := p.wantPage(`{"prefix":"audit/"}`, "2:b")
		if page := requestPage(p.conn, "dht.any.read", next); page.Missed != 2 || page.Last != 6 {
			t.Errorf("got %+v, want 2 missed of 6", page)
		}
		for _, want := range []string{"not-found log-gap", "5:e", "not-found log-gap", ""} {
			next = p.wantPage(next, want)
		}

		p.appendToLog("g")
		p.wantPage(next, "7:g")
	})
}

func TestLog_Rewind(t *testing.T) {
	inEachCluster(t, func(t *testing.T, cluster *dhttest.Cluster) {
		p := plainClientOf(t, cluster.Nodes[0])
		p.appendToLog("sold", "sold")
		first := p.wantPage(`{"prefix":"audit/","limit":1}`, "1:sold")
		second := p.wantPage(first, "2:sold")

		p.deleteEntries(2)
		p.want("dht.any.put", `{"key":"audit/","value":"1"}`, "stored")
		p.wantPage(second, "refused log-rewound")

		p.appendToLog("sold", "more")
		if next := p.wantPage(second, "refused log-rewound"); next != "" {
			t.Errorf("a reader could go on with %s", next)
		}
		p.wantPage(first, "2:sold")
	})
}

// A load gives the keys new versions. Its counter may be older than its entries, or missing.
func TestLog_AfterALoad(t *testing.T) {
	inEachCluster(t, func(t *testing.T, cluster *dhttest.Cluster) {
		old := dhttest.NewCluster(t, 1)
		p := plainClientOf(t, old.Nodes[0])
		p.appendToLog(strings.Split("abcdefghijk", "")...)
		next := p.wantPage(`{"prefix":"audit/","after":8,"limit":1}`, "9:i")

		values := map[string]string{}
		for item, err := range clientOf(t, old).Dump(t.Context(), "", nil) {
			if err != nil {
				t.Fatal(err)
			}
			values[string(item.Key)] = string(item.Value)
		}
		delete(values, "audit/")
		putAll(t, clientOf(t, cluster), values)

		p = plainClientOf(t, cluster.Nodes[0])
		p.appendToLog("new")
		for _, want := range []string{"10:j", "11:k", "12:new"} {
			next = p.wantPage(next, want)
		}
	})
}

func TestLog_LargeValues(t *testing.T) {
	inEachCluster(t, func(t *testing.T, cluster *dhttest.Cluster) {
		p := plainClientOf(t, cluster.Nodes[0])
		for _, letter := range []string{"a", "b", "c"} {
			p.appendToLog(strings.Repeat(letter, 600_000))
		}
		escaped := client.LogEntry([]byte("audit/"), make([]byte, 600_000))
		if err := clientOf(t, cluster).Commit(t.Context(), escaped); err != nil {
			t.Fatal(err)
		}

		next := `{"prefix":"audit/"}`
		for _, want := range []string{"1:aaaaaaaaa", "2:bbbbbbbbb", "3:ccccccccc"} {
			next = p.wantPage(next, want)
		}
		if page := requestPage(p.conn, "dht.any.read", next); page.String() != "4:" || !page.Entries[0].Omitted {
			t.Errorf("got %v, want entry 4 without its value", page)
		}
	})
}

func TestLog_AtOneCopyNamesTheRule(t *testing.T) {
	needs.Time(t)
	t.Parallel()
	cluster := dhttest.NewCluster(t, 3)
	p := plainClientOf(t, cluster.Nodes[0])
	p.appendToLog(strings.Split("abcdefghijklmnop", "")...)
	cluster.Nodes[1].Stop()

	const advice = `the rule prefix "audit/"`
	page := logPage{Next: []byte(`{"prefix":"audit/"}`)}
	for page.Code == "" && page.Last == 0 || len(page.Entries) > 0 {
		page = requestPage(p.conn, "dht.any.read", string(page.Next))
	}
	if page.Code != string(events.ErrOwnerOffline) || !strings.Contains(page.Error, advice) {
		t.Errorf("read: got %v; %s", page, page.Error)
	}

	page = requestPage(p.conn, "dht.any.commit", strings.Repeat(logLine("x"), 16))
	if page.Code != string(events.ErrOwnerOffline) || !strings.Contains(page.Error, advice) {
		t.Errorf("commit: got %v; %s", page, page.Error)
	}
}

func TestLog_Refusals(t *testing.T) {
	needs.Time(t)
	t.Parallel()
	l := newSecured(t)
	putAll(t, l.connect(t, "admin"), map[string]string{"alice/text/": "text"})
	conn := l.logInToNATS(t, "alice")

	const entry = `{"key":"alice/log/","update":"log","value":"x"}` + "\n"
	for _, c := range []struct {
		op, request string
		want        events.Code
	}{
		{"read", `{"prefix":"alice/log"}`, events.ErrBadRequest},
		{"read", `{"prefix":"alice/log/","after":-1}`, events.ErrBadRequest},
		{"read", `{"prefix":"alice/log/","after64":"AA=="}`, events.ErrBadRequest},
		{"read", `{"prefix":"alice/log/","limit":-1}`, events.ErrBadRequest},
		{"read", `{"prefix":"alice/log/","wait":30001}`, events.ErrBadRequest},
		{"read", `{"prefix":"alice/text/"}`, events.ErrNotNumber},
		{"read", `{"prefix":"bob/log/"}`, events.ErrRefused},
		{"commit", `{"key":"alice/log","update":"log","value":"x"}`, events.ErrBadRequest},
		{"commit", `{"key":"alice/log/","update":"log"}`, events.ErrBadRequest},
		{"commit", `{"key":"alice/text/","update":"log","value":"x"}`, events.ErrNotNumber},
		{"commit", entry + `{"key":"alice/log/","update":"delete"}`, events.ErrBadRequest},
		{"commit", `{"key":"alice/log/","update":"delete"}` + "\n" + entry, events.ErrBadRequest},
		{"commit", entry + `{"key":"bob/log/","update":"log","value":"x"}`, events.ErrRefused},
		{"commit", strings.Repeat(entry, 256), events.ErrTooLarge},
		{"update", entry, events.ErrBadRequest},
	} {
		if page := requestPage(conn, "dht.user.alice.any."+c.op, c.request); page.Code != string(c.want) {
			t.Errorf("%s %.99s: got %v, want %s; %s", c.op, c.request, page, c.want, page.Error)
		}
	}

	if page := requestPage(conn, "dht.user.alice.any.read", `{"prefix":"alice/log/"}`); page.Code != "" || page.Last != 0 {
		t.Errorf("got %v, want an empty log; %s", page, page.Error)
	}
}
