package feed_test

import (
	"testing"
	"time"

	"dht/events"
	"dht/nodes/feed"
)

func TestFollower_TellsRestartsFromFaults(t *testing.T) {
	type messages = []feed.Message
	stop := feed.Message{Node: "a", Stream: version(1), Code: events.ErrStopped}
	start := feed.Message{Node: "a", Stream: version(2)}
	for name, test := range map[string]struct {
		messages messages
		restart  bool
	}{
		"clean":            {messages{stop, start}, true},
		"crash":            {messages{start}, false},
		"refusal":          {messages{{Node: "a", Stream: version(1), Code: events.ErrBusy}, start}, false},
		"last votes lost":  {messages{{Node: "a", Stream: version(1), Code: events.ErrStopped, Seq: 1}, start}, false},
		"first votes lost": {messages{stop, {Node: "a", Stream: version(2), Seq: 1}}, false},
		"found late":       {messages{stop, {Node: "a", Stream: version(2), Late: true}}, false},
		"beside a crash":   {messages{stop, {Node: "b", Stream: version(2)}, start}, false},
		"after a crash":    {messages{{Node: "b", Stream: version(2)}, stop, start}, true},
		"before a crash":   {messages{stop, start, {Node: "a", Stream: version(3)}}, false},
	} {
		var last feed.Loss
		f := feed.NewFollower(feed.Handler{Behind: func(l feed.Loss) { last = l }}, nil)
		f.SetMap(mapOf(t, 1, 1, "a", "b"), settled, 0)
		f.Receive(&feed.Message{Node: "a", Stream: version(1), Epoch: 1}, 0, 0)
		f.Receive(&feed.Message{Node: "b", Stream: version(1), Epoch: 1}, 0, 0)
		f.Start()

		for _, m := range test.messages {
			m.Epoch = 1
			f.Receive(&m, time.Second, time.Second)
		}
		if last.Why == "" || last.Ongoing || last.Restart != test.restart {
			t.Errorf("%s: the last loss is %+v, want its end with Restart = %v", name, last, test.restart)
		}
	}
}

func TestSource_MarksALateStream(t *testing.T) {
	for _, late := range []bool{false, true} {
		s := feed.Source{Node: "a", NewID: func() events.Version { return version(1) }, Wake: func() {}}
		authorize := func() (func([]byte) bool, error) { return nil, nil }
		s.Subscribe(feed.Request{Reply: "inbox.1", Late: late, Authorize: authorize}, time.Now())

		var data []byte
		s.Flush(feed.Flush{Publish: func(_ string, sent []byte) { data = append(data, sent...) }})
		if m, err := feed.Decode(data); err != nil || m.Late != late {
			t.Errorf("the first message is %s, %v; want Late = %v", data, err, late)
		}
	}
}
