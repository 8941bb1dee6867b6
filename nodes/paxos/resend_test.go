package paxos_test

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"dht/events"
	"dht/events/link"
	"dht/nodes/nodetest"
)

// submit sends a message of updates of key to linux, and returns the answer to the last one.
func (n *network) submit(replySuffix string, reqs ...events.Request) events.Answer {
	n.t.Helper()
	reqs = slices.Clone(reqs)
	for i := range reqs {
		reqs[i].Key = key
	}
	reply, await := n.expect()
	replyLast := func(a []events.Answer) { reply(a[len(a)-1]) }
	n.proposers["linux"].DoInParts(events.OpUpdate, reqs, replySuffix, nil, replyLast)
	return await()
}

func withID(id string, q events.Request) events.Request {
	q.ID = []byte(id)
	return q
}

func resent(q events.Request) events.Request {
	q.Sent = 1
	return q
}

// Each write takes effect once: a duplicate is not executed, and no other write is taken for one.
func TestProposer_RecognizesDuplicates(t *testing.T) {
	type messages = [][]events.Request
	a, b := appending("a"), appending("b")
	a1, b1, b2 := withID("1", a), withID("1", b), withID("2", b)
	derived := withID(string(events.ReplyID("inbox.1")), a)
	read := withID("1", events.Request{Update: events.UpdateRead})
	checked := b1
	checked.AlsoAsked = true

	for name, tt := range map[string]struct {
		replySuffix string
		messages    messages
		want        string
	}{
		"the same ID":                         {"", messages{{a1}, {a1}, {resent(a1)}}, "a"},
		"the same ID and reply subject":       {"inbox.1", messages{{a1}, {a1}}, "a"},
		"a resend of one of two writes":       {"", messages{{a1, b2}, {resent(b2)}}, "ab"},
		"two IDs with one reply subject":      {"inbox.1", messages{{a1}, {withID("2", a)}}, "aa"},
		"a retry after a check of the owners": {"", messages{{read}, {checked}}, "b"},
		"neither an ID nor a reply subject":   {"", messages{{a}, {a}}, "aa"},
		"a resend by reply subject":           {"inbox.1", messages{{a}, {resent(a)}}, "a"},
		"a reused reply subject":              {"inbox.1", messages{{a}, {a}, {b}}, "aab"},
		"a reused subject with a derived ID":  {"inbox.1", messages{{derived}, {derived}}, "aa"},
		"a resend overtakes its original":     {"inbox.1", messages{{resent(a)}, {a}}, "a"},
		"a new write after such an original":  {"inbox.1", messages{{resent(a)}, {a}, {a}}, "aa"},
		"two resends overtake their original": {"inbox.1", messages{{resent(a)}, {resent(a)}, {a}}, "a"},
		"another write behind a resend":       {"inbox.1", messages{{resent(a)}, {b}}, "ab"},
		"a resend after its subject's reuse":  {"inbox.1", messages{{a}, {b}, {resent(a)}}, "ab"},
		"equal writes in one message":         {"inbox.1", messages{{resent(a), resent(a), resent(b2)}}, "aab"},
		"a resend of writes with some IDs":    {"inbox.1", messages{{a, b2}, {resent(a), resent(b2)}}, "ab"},
	} {
		scenario(t, name, nodetest.Three(1, 1), func(t *testing.T, n *network) {
			n.proposers["linux"].Resume(nil)
			for _, reqs := range tt.messages {
				n.submit(tt.replySuffix, reqs...)
			}
			if got := n.stored("linux").Value; string(got) != tt.want {
				t.Errorf("the value is %q, want %q", got, tt.want)
			}
		})
	}
}

func TestProposer_Duplicate(t *testing.T) {
	scenario(t, "gets the answer of an original that is still running", three, func(t *testing.T, n *network) {
		original := n.start("linux", events.OpUpdate, withID("1", appending("a")))
		duplicate := n.start("linux", events.OpUpdate, resent(withID("1", appending("a"))))
		if a, b := original(), duplicate(); a.Status != events.StatusStored || b.Version != a.Version {
			t.Errorf("got %+v, and %+v for the duplicate; want the same stored version", a, b)
		}
	})

	scenario(t, "of a message that names a map is no new write", nodetest.Three(1, 1), func(t *testing.T, n *network) {
		q := appending("a")
		q.Map = n.Map.ID()
		if a, b := n.submit("inbox.1", q), n.submit("inbox.1", q); a.Code != "" || b.Version != a.Version {
			t.Errorf("got %+v, and %+v for the duplicate; want the same stored version", a, b)
		}
	})

	scenario(t, "of two writes is recognized after a change to one copy", three, func(t *testing.T, n *network) {
		reqs := []events.Request{withID("1", appending("a")), withID("2", appending("b"))}
		for i := range reqs {
			reqs[i].To = "linux"
			reqs[i].Map = n.Map.ID()
		}
		a := n.submit("", reqs...)
		n.adopt(nodetest.Three(2, 1))
		if b := n.submit("", resent(reqs[0]), resent(reqs[1])); a.Code != "" || b.Version != a.Version {
			t.Errorf("got %+v, and %+v for the duplicate; want the same stored version", a, b)
		}
	})

	for name, send := range entryPoints {
		scenario(t, "by "+name, nodetest.Three(1, 1), func(t *testing.T, n *network) {
			reqs := []events.Request{withID("1", appending("a"))}
			reqs[0].Key = key
			for range 2 {
				reply, await := n.expect()
				send(n.proposers["linux"], events.OpUpdate, reqs, func(a []events.Answer) { reply(a[0]) })
				await()
			}
			n.wantValue("linux", "a")
		})
	}

	for _, copies := range []events.Copies{1, 3} {
		name := fmt.Sprint("of a get reads again, at copies = ", copies)
		scenario(t, name, nodetest.Three(1, copies), func(t *testing.T, n *network) {
			get := withID("1", events.Request{})
			n.do("linux", events.OpGet, get)
			n.write("linux", events.OpPut, value("a"))
			if a := n.do("linux", events.OpGet, get); string(a.Value) != "a" {
				t.Errorf("got %s %q, want a", a.Status, a.Value)
			}
		})
	}
}

// A write is resent to the next process of its node. It gets its first answer or an unknown outcome, and is never
// executed again.
func TestProposer_ResendAfterRestart(t *testing.T) {
	for name, tt := range map[string]struct {
		id       string
		handover func(n *network) []byte
		want     events.Code
	}{
		"with a handover":             {"1", handover, ""},
		"with a handover, without ID": {"", handover, ""},
		"after a crash":               {"1", func(*network) []byte { return nil }, events.ErrUnknown},
		"after a crash and a clean stop": {"1", func(n *network) []byte {
			n.restartProposer("linux").Resume(nil)
			return handover(n)
		}, events.ErrUnknown},
		"with a handover that lacks answers": {"1", func(*network) []byte { return []byte(`[{}]`) }, events.ErrUnknown},
	} {
		scenario(t, name, nodetest.Three(1, 1), func(t *testing.T, n *network) {
			n.proposers["linux"].Resume(nil)
			q := withID(tt.id, appending("a"))
			n.submit("inbox.1", q)

			saved := tt.handover(n)
			n.restartProposer("linux").Resume(saved)
			if a := n.submit("inbox.1", resent(q)); a.Code != tt.want {
				t.Errorf("got %s %q, want the code %q", a.Status, a.Error, string(tt.want))
			}
			n.wantValue("linux", "a")
		})
	}

	// An empty store proves nothing if the write may be on other owners, or may have moved to them.
	for _, c := range []events.Cluster{three, nodetest.Three(2, 1)} {
		name := fmt.Sprintf("empty at epoch %d, copies = %s", c.Epoch, c.Copies)
		scenario(t, name, c, func(t *testing.T, n *network) {
			n.proposers["linux"].Resume(nil)
			if a := n.submit("", resent(withID("1", appending("a")))); a.Code != events.ErrUnknown {
				t.Errorf("got %s %q, want an unknown outcome", a.Status, a.Error)
			}
		})
	}

	scenario(t, "stopped during the write", three, func(t *testing.T, n *network) {
		n.Advance(link.MaxResendDelay + time.Second)
		n.start("linux", events.OpUpdate, withID("1", appending("a")))
		if saved := handover(n); saved != nil {
			t.Errorf("got the handover %s, want none", saved)
		}
	})
}

func handover(n *network) []byte { return n.proposers["linux"].Handover() }
