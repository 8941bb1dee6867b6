package web_test

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"dht/client/monitor"
	"dht/client/monitor/web"
	"dht/events"
	"dht/nodes/nodetest/needs"
)

// stream is an open /v1/events.
type stream struct {
	t     *testing.T
	body  io.Closer
	lines *bufio.Scanner
	id    string // of the last event
}

func (p *page) stream() *stream {
	p.t.Helper()
	return p.openStream("", "")
}

// streamAfter opens a stream that resumes after the event with the given ID.
func (p *page) streamAfter(id string) *stream { return p.openStream("", id) }

func (p *page) openStream(query, id string) *stream {
	p.t.Helper()
	ctx, cancel := context.WithTimeout(p.t.Context(), time.Minute)
	p.t.Cleanup(cancel)
	r, err := http.NewRequestWithContext(ctx, "GET", p.URL()+"v1/events"+query, nil)
	must(p.t, err)
	if id != "" {
		r.Header.Set("Last-Event-ID", id)
	}
	response, err := p.Do(r)
	must(p.t, err)
	p.t.Cleanup(func() { response.Body.Close() })
	if kind := response.Header.Get("Content-Type"); response.StatusCode != http.StatusOK || kind != "text/event-stream" {
		p.t.Fatalf("/v1/events: %d %s, want an event stream", response.StatusCode, kind)
	}
	lines := bufio.NewScanner(response.Body)
	lines.Buffer(nil, 1<<20)
	return &stream{p.t, response.Body, lines, id}
}

// next returns the next event. ok is false at the end of the stream.
func (s *stream) next() (event string, data []byte, ok bool) {
	for s.lines.Scan() {
		if rest, found := strings.CutPrefix(s.lines.Text(), "id: "); found {
			s.id = rest
		}
		if rest, found := strings.CutPrefix(s.lines.Text(), "event: "); found {
			event = rest
		}
		if rest, found := strings.CutPrefix(s.lines.Text(), "data: "); found {
			return event, []byte(rest), true
		}
	}
	return "", nil, false
}

// find waits for an event of the given kind that contains all the texts. It checks that the data of every event is
// JSON.
func (s *stream) find(kind string, texts ...string) string {
	s.t.Helper()
	for event, data, ok := s.next(); ok; event, data, ok = s.next() {
		if !json.Valid(data) {
			s.t.Errorf("the data of %s is not JSON: %s", event, data)
		}
		all := event == kind
		for _, text := range texts {
			all = all && strings.Contains(string(data), text)
		}
		if all {
			return string(data)
		}
	}
	s.t.Errorf("the stream ended without %s %q", kind, texts)
	return ""
}

func TestEvents_StatusAndLines(t *testing.T) {
	if testing.Short() {
		t.Skip("slow")
	}
	t.Parallel()
	c := newCluster(t)
	p := c.page()
	s := p.stream()
	var status web.Status
	must(t, json.Unmarshal([]byte(s.find("status")), &status))
	if status.Cluster != "three" || status.Node != "linux" || status.Tail != "" || status.Error != "" || len(status.Nodes) != 3 || !status.Nodes[2].Up {
		t.Errorf("the status is %+v, want that of three healthy nodes", status)
	}
	// Keep putting until the watch has started.
	seen := make(chan string, 1)
	go func() {
		seen <- s.find("line", `"op":"put"`, `"key":"lamp\u003cb\u003e"`, `"node":"linux","status":"stored"`, `"status":"not-stored"`)
	}()
	needs.Until(t, "no put is shown", func() bool {
		p.request("PUT", "/v1/keys/"+escape("lamp<b>"), []byte("on"))
		return len(seen) > 0
	})
	<-seen
	s.find("status", `{"name":"linux","up":true,"rule":"prefix \"l\"","keys":1`)
	c.stop("mac")
	s.find("line", `"event":"down","node":"mac"`)
	s.find("status", `{"name":"mac","up":false`, `"faults":["mac is down."`,
		`"verdict":{"available":false,"text":"The keys on mac are unavailable."}`)
	if g := p.request("GET", "/v1/status", nil); !strings.Contains(string(g.body), `{"name":"mac","up":false`) ||
		g.status != http.StatusOK {
		t.Errorf("/v1/status: %d %s, want mac down", g.status, g.body)
	}
}

// watchedPage returns a server whose monitor lines come from the test. Once a viewer connects, watching yields the
// function that shows a line.
func watchedPage(t *testing.T) (p *page, watching <-chan func(monitor.Line) error) {
	t.Helper()
	shows := make(chan func(monitor.Line) error)
	return newPage(t, func(b *web.Backend) {
		b.Watch = func(ctx context.Context, show func(monitor.Line) error) error {
			shows <- show
			<-ctx.Done()
			return nil
		}
	}), shows
}

// With the values parameter, each change carries its value.
func TestEvents_Values(t *testing.T) {
	if testing.Short() {
		t.Skip("slow")
	}
	t.Parallel()
	p := newCluster(t).page()
	s := p.openStream("?prefix=lamp&values=5", "")
	for _, value := range []string{"on", "off", "dimmed", ""} {
		p.request("PUT", "/v1/keys/lamp", []byte(value))
		p.request("PUT", "/v1/keys/light", []byte(value))
	}
	for _, want := range []string{`"bytes":2,"value":"on"}`, `"bytes":3,"value":"off"}`, `"bytes":6}`, `"bytes":0,"value":""}`} {
		if got := s.find("change"); !strings.Contains(got, `"event":"put","key":"lamp"`) || !strings.HasSuffix(got, want) {
			t.Errorf("the change is %s, want %s", got, want)
		}
	}
	for _, query := range []string{"values=0", "values=many", "values=1000000", "current=maybe"} {
		if g := p.request("GET", "/v1/events?"+query, nil); g.status != http.StatusBadRequest {
			t.Errorf("%s: %d %s, want 400", query, g.status, g.body)
		}
	}
}

func TestEvents_NodeGoesDownAtOnce(t *testing.T) {
	p, watching := watchedPage(t)
	s := p.stream()
	show := <-watching
	s.find("status")
	// The node is in fact still up, so the next poll reports it as up again. That may happen before the viewer has been
	// sent the down status, hence the loop.
	seen := make(chan string, 1)
	go func() { seen <- s.find("status", `{"name":"android","up":false`) }()
	needs.Until(t, "android is not shown as down", func() bool {
		must(t, show(monitor.Line{Event: events.EventDown, Node: "android"}))
		return len(seen) > 0
	})
	<-seen
	s.find("status", `{"name":"android","up":true`)
}

func TestEvents_NothingRunsWithoutViewers(t *testing.T) {
	if testing.Short() {
		t.Skip("slow")
	}
	t.Parallel()
	var polls, watches atomic.Int64
	p := newCluster(t).page(func(b *web.Backend) {
		info := b.Info
		b.Info = func() events.Info { polls.Add(1); return info() }
		b.Watch = func(ctx context.Context, _ func(monitor.Line) error) error {
			watches.Add(1)
			<-ctx.Done()
			watches.Add(-1)
			return nil
		}
	})
	if polls.Load() > 0 || watches.Load() > 0 {
		t.Errorf("without viewers: %d polls and %d watches, want none", polls.Load(), watches.Load())
	}
	first, second := p.stream(), p.stream()
	first.find("status")
	second.find("status")
	needs.Until(t, "two viewers do not share one watch", func() bool { return watches.Load() == 1 })
	first.body.Close()
	second.find("status")
	second.body.Close()
	needs.Until(t, "the watch continues without viewers", func() bool { return watches.Load() == 0 })
	p.stream().find("status")
	needs.Until(t, "the watch does not begin again", func() bool { return watches.Load() == 1 })
}

func TestEvents_WatchFails(t *testing.T) {
	p := newPage(t, func(b *web.Backend) {
		b.Watch = func(context.Context, func(monitor.Line) error) error { return errors.New("the bus is gone") }
	})
	p.stream().find("lost", "the bus is gone")
}

func TestEvents_WithoutBus(t *testing.T) {
	p := newPage(t, func(b *web.Backend) { b.Watch, b.NATS = nil, nil })
	p.stream().find("status", `"tail":"the live tail comes over the bus`)
	if g := p.request("GET", "/nats/varz", nil); g.status != http.StatusNotFound || g.code() != events.ErrNotFound {
		t.Errorf("/nats/varz: %d %s, want 404", g.status, g.body)
	}
}

// A viewer that does not read delays no other viewer, and is told how much it missed.
func TestEvents_SlowViewer(t *testing.T) {
	if testing.Short() {
		t.Skip("slow")
	}
	p, watching := watchedPage(t)
	slow := p.stream()
	show := <-watching
	fast := p.stream()
	got := make(chan string)
	go func() { got <- fast.find("line", `"key":"the last one"`) }()
	line := monitor.Line{Time: time.Now(), Event: events.EventMerge, Node: "mac", Detail: strings.Repeat("d", 10_000)}
	for range 1500 { // far more than the queues hold; must not block on the slow viewer
		must(t, show(line))
	}
	for delivered := false; !delivered; {
		must(t, show(monitor.Line{Time: time.Now(), Event: events.EventMerge, Node: "mac", Key: []byte("the last one")}))
		select {
		case <-got:
			delivered = true
		case <-time.After(10 * time.Millisecond):
		}
	}
	slow.findLoss(1)
}

// findLoss waits until at least atLeast lines are reported as lost.
func (s *stream) findLoss(atLeast int64) {
	s.t.Helper()
	for lost := int64(0); lost < atLeast; {
		var loss struct {
			Lost   int64
			Detail string
		}
		must(s.t, json.Unmarshal([]byte(s.find("lost")), &loss))
		if loss.Lost < 1 || loss.Detail != "too many events to show" {
			s.t.Fatalf("the loss is %+v", loss)
		}
		lost += loss.Lost
	}
}

// Beyond a readable rate, requests are counted instead of shown, even for a fast viewer. Node events are always shown.
func TestEvents_FastBus(t *testing.T) {
	if testing.Short() {
		t.Skip("slow")
	}
	t.Parallel()
	p, watching := watchedPage(t)
	s := p.stream()
	show := <-watching
	for range 5000 {
		must(t, show(monitor.Line{Time: time.Now(), Subject: "dht.get", Op: events.OpGet, Key: []byte("k")}))
	}
	s.findLoss(5000 - 3*500) // in three seconds, at the slowest
	must(t, show(monitor.Line{Time: time.Now(), Event: events.EventDown, Node: "mac"}))
	s.find("line", `"event":"down"`)
}

func TestEvents_TooManyViewers(t *testing.T) {
	if testing.Short() {
		t.Skip("slow")
	}
	t.Parallel()
	p := newCluster(t).page()
	for range 100 {
		p.stream()
	}
	g := p.request("GET", "/v1/events", nil)
	if g.status != http.StatusServiceUnavailable || g.code() != events.ErrBusy || g.header.Get("Retry-After") != "1" {
		t.Errorf("the 101st viewer: %d %s, want 503 busy", g.status, g.body)
	}
}

// Close ends all event streams, including one that is not being read.
func TestEvents_CloseEndsStreams(t *testing.T) {
	p := newPage(t)
	for range 3 {
		p.stream().find("status")
	}
	stalled, err := net.Dial("tcp", strings.TrimSuffix(strings.TrimPrefix(p.URL(), "http://"), "/"))
	must(t, err)
	defer stalled.Close()
	fmt.Fprint(stalled, "GET /v1/events HTTP/1.1\r\nHost: localhost\r\n\r\n")
	last := p.stream()
	must(t, p.Close())
	for ok := true; ok; {
		_, _, ok = last.next()
	}
}

func TestEvents_AreNotBufferedByProxies(t *testing.T) {
	if got := newPage(t).request("HEAD", "/v1/events", nil).header.Get("X-Accel-Buffering"); got != "no" {
		t.Errorf("X-Accel-Buffering is %q, want no", got)
	}
}

func TestEvents_HeadEnds(t *testing.T) {
	p := newPage(t)
	if g := p.request("HEAD", "/v1/events", nil); g.status != http.StatusOK ||
		g.header.Get("Content-Type") != "text/event-stream" {
		t.Errorf("HEAD: %d %v, want 200 and an event stream", g.status, g.header)
	}
	if g := p.request("GET", "/healthz", nil); g.status != http.StatusOK {
		t.Errorf("on the same connection: %d, want 200", g.status)
	}
}

// A stream resumes after the last event that the client saw, even if there was no viewer meanwhile. It reports events
// that are no longer available.
func TestEvents_Resume(t *testing.T) {
	t.Parallel()
	p, watching := watchedPage(t)
	s := p.stream()
	show := <-watching
	emit := func(detail string) {
		must(t, show(monitor.Line{Time: time.Now(), Event: events.EventMerge, Node: "mac", Detail: detail}))
	}
	s.find("status")
	first := s.id
	emit("one")
	s.find("line", `"detail":"one"`)
	second := s.id
	s.body.Close()
	emit("two")
	emit("three")
	for id, want := range map[string]string{first: "one two three", second: "two three"} {
		s, got := p.openStream("?after="+id, ""), []string(nil) // as the web UI does; the header is equivalent
		for len(got) < len(strings.Fields(want)) {
			var line struct{ Detail string }
			must(t, json.Unmarshal([]byte(s.find("line")), &line))
			got = append(got, line.Detail)
		}
		if strings.Join(got, " ") != want {
			t.Errorf("after %s: got %q, want %q", id, got, want)
		}
	}
	for range 5000 { // more than are kept
		emit("more")
	}
	var gone struct{ Lost int }
	must(t, json.Unmarshal([]byte(p.streamAfter(second).find("lost", "no longer available")), &gone))
	if gone.Lost != 2+5000-4096 {
		t.Errorf("%d lines are reported as lost", gone.Lost)
	}
	for _, id := range []string{"another-7", "nonsense"} {
		p.streamAfter(id).find("lost", "no longer available")
	}
}
