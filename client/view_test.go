package client

import (
	"testing"

	"dht/nodes/feed"
)

// A comparison may have read a key before a change that the feed then lost, so another one must follow.
func TestView_LossDuringComparison(t *testing.T) {
	c := New(nil, Options{})
	defer c.cancel()
	v := newView(c, WatchOptions{}, nil)
	_, compare, _ := v.nextWork()
	v.lose(feed.Loss{Why: "a gap"})
	v.finishWork(compare, nil)
	if _, again, _ := v.nextWork(); !again || v.state == current {
		t.Errorf("compares again: %t, is current: %t; want true and false", again, v.state == current)
	}
}
