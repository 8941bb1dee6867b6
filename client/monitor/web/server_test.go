package web_test

import (
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus/testutil/promlint"
	"github.com/prometheus/common/expfmt"
	"github.com/prometheus/common/model"

	"dht/client/monitor/web"
	"dht/events"
)

func TestServer_Ready(t *testing.T) {
	p := listen(t)
	health := func(want int, word string) {
		t.Helper()
		if g := p.request("GET", "/healthz", nil); g.status != http.StatusOK || string(g.body) != "ok\n" {
			t.Errorf("/healthz: %d %s, want 200", g.status, g.body)
		}
		if g := p.request("GET", "/readyz", nil); g.status != want || !strings.Contains(string(g.body), word) {
			t.Errorf("/readyz: %d %s, want %d %s", g.status, g.body, want, word)
		}
	}
	health(503, "starting")
	if g := p.request("GET", "/v1/status", nil); g.status != http.StatusServiceUnavailable ||
		g.code() != events.ErrUnreachable {
		t.Errorf("/v1/status while the node starts: %d %s", g.status, g.body)
	}
	var unready error
	must(t, p.Serve(web.Backend{Ready: func() error { return unready },
		Info: func() events.Info { return events.Info{} }}))
	health(200, "ready")
	unready = errors.New("the disk is gone")
	health(503, "the disk is gone")
	unready = events.ErrUnreachable // the node cannot reach its peers
	if g := p.request("GET", "/v1/keys/greeting", nil); g.status != http.StatusServiceUnavailable ||
		g.code() != unready {
		t.Errorf("a key while the node cannot reach the others: %d %s", g.status, g.body)
	}
	unready = nil
	health(200, "ready")
}

func TestListen_TakenAddress(t *testing.T) {
	taken := listen(t)
	addr := strings.TrimSuffix(strings.TrimPrefix(taken.URL(), "http://"), "/")
	_, err := web.Listen(addr, web.Options{Logger: slog.New(slog.DiscardHandler)})
	if err == nil || !strings.Contains(err.Error(), addr) {
		t.Errorf("listening twice: %v, want an error with the address", err)
	}
}

func TestServer_CloseTwice(t *testing.T) {
	p := listen(t)
	for range 3 {
		conn, err := net.Dial("tcp", strings.TrimSuffix(strings.TrimPrefix(p.URL(), "http://"), "/"))
		must(t, err)
		defer conn.Close()
	}
	p.request("GET", "/healthz", nil) // ensures that the earlier connections were accepted
	must(t, p.Close())
	must(t, p.Close())
	if _, err := p.Get(p.URL() + "healthz"); err == nil {
		t.Error("a closed server answers")
	}
}

// A merge may find damage without any request failing. The alert must be raised while a dump can still save the keys.
func TestMetrics_DamageFoundLater(t *testing.T) {
	c := newCluster(t)
	for isDamaged, want := range map[bool]string{false: "dht_damaged_places 0\n", true: "dht_damaged_places 1\n"} {
		p := c.page(func(b *web.Backend) {
			b.Info = func() events.Info { return events.Info{Damaged: isDamaged} }
		})
		if text := string(p.request("GET", "/metrics", nil).body); !strings.Contains(text, want) {
			t.Errorf("%q is missing from\n%s", want, text)
		}
	}
}

func TestMetrics(t *testing.T) {
	c := newCluster(t)
	var unready error
	p := c.page(func(b *web.Backend) {
		b.Info = func() events.Info {
			info := c.nodes["linux"].Info()
			info.Links = []events.Link{{To: "mac", Path: events.PathRoute, State: events.LinkUp}, {To: "android", Path: events.PathRoute, State: events.LinkDown}}
			return info
		}
		b.Ready = func() error { return unready }
		b.Damage = 2
	})
	p.request("PUT", "/v1/keys/lamp", []byte("on"))
	p.request("GET", "/v1/keys/lamp", nil)
	p.request("GET", "/v1/keys/lost", nil)
	p.request("GET", "/v1/keys/mirror", nil)
	text := string(p.request("GET", "/metrics", nil).body)

	problems, err := promlint.New(strings.NewReader(text)).Lint()
	if err != nil || len(problems) > 0 {
		t.Errorf("promlint: %v %v", problems, err)
	}
	parser := expfmt.NewTextParser(model.UTF8Validation)
	families, err := parser.TextToMetricFamilies(strings.NewReader(text))
	must(t, err)
	for _, name := range []string{"go_goroutines", "process_start_time_seconds", "dht_misplaced_keys", "dht_store_bytes",
		"dht_clock_off_seconds"} {
		if families[name] == nil {
			t.Errorf("the metric %s is missing", name)
		}
	}
	started := families["dht_start_time_seconds"].GetMetric()[0].GetGauge().GetValue()
	if age := time.Since(time.UnixMilli(int64(started * 1000))); age < 0 || age > time.Minute {
		t.Errorf("it started %v ago, want less than a minute", age)
	}
	for _, line := range []string{
		`dht_requests_total{op="put",status="stored"} 1`,
		`dht_requests_total{op="get",status="found"} 1`,
		`dht_requests_total{op="get",status="absent"} 1`,
		`dht_requests_total{op="get",status="not-stored"} 1`,
		`dht_request_duration_seconds_count{op="get"} 2`,
		`dht_request_duration_seconds_bucket{op="put",le="+Inf"} 1`,
		`dht_keys 1`,
		`dht_ready{reason=""} 1`,
		`dht_damaged_places 2`,
		`dht_certificate_end_seconds +Inf`,
		`dht_map_info{cluster="three",map="` + c.nodes["linux"].Info().Map.String() + `"} 1`,
		`dht_peers{path="route",state="up"} 1`,
		`dht_peers{path="route",state="down"} 1`,
		`dht_peers{path="route",state="idle"} 0`,
		`dht_rule_info{cluster="three",node="linux",rule="prefix \"l\""} 1`,
		`dht_build_info{version="test"} 1`,
	} {
		if !strings.Contains(text, line+"\n") {
			t.Errorf("%s is missing from\n%s", line, text)
		}
	}
	unready = fmt.Errorf("%w: no space left", events.ErrReadOnly)
	if text := string(p.request("GET", "/metrics", nil).body); !strings.Contains(text,
		`dht_ready{reason="readonly"} 0`+"\n") {
		t.Errorf("the metrics do not report read-only:\n%s", text)
	}
	if strings.Contains(text, "lamp") {
		t.Error("a key appears as a label")
	}
	if buckets := families["dht_request_duration_seconds"].GetMetric()[0].GetHistogram().GetBucket(); len(buckets) > 15 {
		t.Errorf("%d buckets per operation, want at most 15", len(buckets))
	}
}
