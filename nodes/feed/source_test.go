package feed_test

import (
	"bytes"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"dht/events"
	"dht/nodes/feed"
)

type source struct {
	feed.Source
	t       *testing.T
	now     time.Time
	refusal error
}

func newSource(t *testing.T) *source {
	s := &source{t: t, now: time.Unix(1, 0)}
	s.Node, s.NewID, s.Wake = "a", events.NewClock(time.Now).Next, func() {}
	return s
}

// subscribe opens a stream that may not see keys that end in "secret".
func (s *source) subscribe(reply, prefix string, values int) {
	s.Subscribe(feed.Request{Reply: reply, Prefix: []byte(prefix), Values: values, Lease: time.Minute,
		Authorize: func() (func([]byte) bool, error) {
			return func(key []byte) bool { return !bytes.HasSuffix(key, []byte("secret")) }, s.refusal
		}}, s.now)
}

func (s *source) put(key, value string) {
	s.Add(&feed.Vote{ID: version(1), Version: version(1), Type: events.EventPut, Key: []byte(key),
		Value: []byte(value), Bytes: int64(len(value))})
}

const maxPayload = 1 << 20

// flush returns the messages by subject.
func (s *source) flush(markers bool) map[string][]feed.Message {
	s.t.Helper()
	sent := map[string][]feed.Message{}
	s.Flush(feed.Flush{Now: s.now, Markers: markers, MaxPayload: maxPayload,
		Listening: func(subject string) bool { return !strings.HasPrefix(subject, "gone") },
		Publish: func(subject string, data []byte) {
			m, err := feed.Decode(bytes.Clone(data))
			if err != nil || len(data) > maxPayload {
				s.t.Fatalf("a message of %d bytes: %v", len(data), err)
			}
			sent[subject] = append(sent[subject], m)
		}})
	return sent
}

func describe(messages []feed.Message) (text string) {
	for _, m := range messages {
		text += fmt.Sprintf("#%d +%d%s", m.Seq, m.Elapsed, m.Code)
		for _, v := range m.Votes {
			text += fmt.Sprintf(" %s=%s", v.Key, v.Value)
		}
	}
	return text
}

func TestSource_NumbersEachFilteredStream(t *testing.T) {
	s := newSource(t)
	s.subscribe("x.1", "eu/", 3)
	s.subscribe("y.1", "", 0)
	want := func(markers bool, subject, x, y string) {
		t.Helper()
		if sent := s.flush(markers); describe(sent[subject]) != x || describe(sent["y.1"]) != y {
			t.Errorf("sent %q and %q, want %q and %q", describe(sent[subject]), describe(sent["y.1"]), x, y)
		}
	}
	want(false, "x.1", "#0 +0", "#0 +0")
	want(false, "x.1", "", "")
	s.put("eu/a", "123")
	s.put("us/a", "1")
	s.put("eu/secret", "1")
	s.put("eu/b", "1234")
	s.now = s.now.Add(time.Second)
	want(false, "x.1", "#0 +1000 eu/a=123 eu/b=", "#0 +1000 eu/a= us/a= eu/b=")
	s.subscribe("x.2", "eu/", 3)
	want(true, "x.2", "#2 +0", "#3 +1000")
	s.put("eu/a", "1")
	s.refusal = events.ErrRefused
	want(false, "x.2", "#2 +0refused", "#3 +1000refused")
	if s.Open() {
		t.Error("refused streams stay open")
	}
}

func TestSource_OverflowShowsAsAGap(t *testing.T) {
	s := newSource(t)
	s.subscribe("x.1", "", events.MaxValue)
	const puts = 100
	for range puts {
		s.put(strings.Repeat("\xff", events.MaxKey), strings.Repeat("v", events.MaxValue))
	}
	sent := s.flush(false)["x.1"]
	last := sent[len(sent)-1]
	if len(sent) >= puts || len(sent[0].Votes[0].Value) != events.MaxValue || last.Seq != puts || len(last.Votes) > 0 {
		t.Errorf("%d messages, the last with number %d and %d votes", len(sent), last.Seq, len(last.Votes))
	}
}

func TestSource_DropsStreams(t *testing.T) {
	s := newSource(t)
	s.subscribe("gone.1", "", 0)
	for i := range feed.MaxStreams {
		s.subscribe(fmt.Sprint(i, ".1"), "", 0)
	}
	if m := s.flush(true)[fmt.Sprint(feed.MaxStreams-1, ".1")]; len(m) != 1 || m[0].Code != events.ErrBusy {
		t.Errorf("the stream beyond the limit got %+v, want ErrBusy", m)
	}
	if sent := s.flush(true); len(sent) != feed.MaxStreams-1 || sent["gone.1"] != nil {
		t.Errorf("%d streams are left, want all that have a listener", len(sent))
	}
	s.now = s.now.Add(61 * time.Second)
	if sent := s.flush(true); len(sent) > 0 || s.Open() {
		t.Errorf("%d streams outlive their leases", len(sent))
	}
}

func FuzzDecode(f *testing.F) {
	v := put(1)
	v.ID, v.Sent, v.Value, v.Bytes = version(1), true, []byte("a\nb"), 3
	f.Add((&feed.Message{Node: "a", Stream: version(1), Votes: []feed.Vote{v, v}}).Encode())
	f.Add([]byte(`{"node":"a","status":"found"}`))
	f.Add([]byte(`{"node":"a","stream":"00000000-0000-7000-8000-000000000001","votes":[{"value":true}]}`))
	f.Fuzz(func(t *testing.T, data []byte) {
		m, err := feed.Decode(data)
		if err != nil {
			if !errors.Is(err, events.ErrBadRequest) {
				t.Fatal(err)
			}
			return
		}
		again, err := feed.Decode(m.Encode())
		if err != nil || !slices.EqualFunc(m.Votes, again.Votes, func(a, b feed.Vote) bool { return reflect.DeepEqual(a, b) }) {
			t.Errorf("%+v is read back as %+v, %v", m, again, err)
		}
	})
}
