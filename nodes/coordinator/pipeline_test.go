package coordinator_test

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"dht/events"
	"dht/events/cutoff"
	"dht/events/link"
	"dht/events/quorum"
	"dht/nodes/coordinator"
	"dht/nodes/nodetest"
)

var oneCopy = nodetest.Three(1, 1)

// pipeline is a batch at android whose caller reads the outcomes whenever the batch requires that.
type pipeline struct {
	*coordinator.Batch
	results []string // the value or the error code of each item that was read
	earlier int      // the number of items before the one that is being submitted
}

func (n *network) pipeline() *pipeline {
	p := &pipeline{}
	p.Batch = n.android().NewBatch(p.read, func() { n.t.Error("the batch has run out of memory") })
	return p
}

func (p *pipeline) Submit(op events.Op, r events.Request) {
	p.Batch.Submit(op, r)
	p.earlier = p.Len()
}

func (p *pipeline) SubmitLocal(op events.Op, reqs []events.Request) {
	p.Batch.SubmitLocal(op, reqs)
	p.earlier = p.Len()
}

func (p *pipeline) read() {
	for i := len(p.results); i < p.earlier; i++ {
		a, err := p.Outcome(i)
		if err != nil {
			a.Value = []byte(events.CodeOf(err))
		}
		p.results = append(p.results, string(a.Value))
		p.ReleaseValues(i, i+1)
	}
}

// finish returns the results of all items, and empties the batch.
func (p *pipeline) finish() []string {
	p.Wait()
	p.read()
	p.Reset()
	results := p.results
	p.results = nil
	p.earlier = 0
	return results
}

// runInOrder runs commands such as "get 1" on new keys, and compares the results with those of running them one by one.
func (n *network) runInOrder(prefix, commands string, size int, submit func(*pipeline, events.Op, events.Request)) {
	n.t.Helper()
	initial := strings.Repeat("i", size)
	model := map[string]string{prefix + "1": initial, prefix + "2": initial}
	n.set(initial, prefix+"1", prefix+"2")

	p := n.pipeline()
	var want []string
	for i, command := range strings.Split(commands, ", ") {
		kind, key, _ := strings.Cut(command, " ")
		op, r := events.Op(kind), put(prefix+key, "")
		result := ""
		switch key = prefix + key; kind {
		case "get":
			result = model[key]
		case "put":
			r.Value = fmt.Append(nil, i)
			model[key] = string(r.Value)
		case "append":
			op, r = events.OpUpdate, update(events.UpdateAppend, key, "+")
			model[key] += "+"
		case "delete":
			model[key] = ""
		}
		want = append(want, result)
		submit(p, op, r)
	}

	for i, got := range p.finish() {
		n.check(fmt.Sprintf("%s on %d bytes: item %d", commands, size, i), got, want[i])
	}
	for key, value := range model {
		n.check(commands+": afterwards", n.stored(key), cmp.Or(value, "none"))
	}
}

// A pipeline behaves as if its requests ran one by one, whether gets or writes are faster, and whatever the size of
// the values.
func TestBatch_KeepsOrder(t *testing.T) {
	const short, aboveReadLimit, halfAReply = 1, 20_000, 600_000
	pipelines := []struct {
		commands string
		size     int
	}{
		{"put 1, get 1, delete 1, get 1, append 1, get 1", short},
		{"get 1, put 1, get 2, delete 2, get 1, get 2", short},
		{"put 2, get 1, append 1, get 2, put 2", short},
		{"append 1, get 1, put 1, get 1", aboveReadLimit},
		{"append 1, get 1, delete 2, put 1", aboveReadLimit},
		{"get 1, put 1, get 2, put 2", aboveReadLimit},
		{"get 1, put 1, get 2, delete 1, put 2", aboveReadLimit},
		{"get 1, get 2, put 2", halfAReply},
	}
	byMap := func(p *pipeline, op events.Op, r events.Request) { p.Submit(op, r) }
	locally := func(p *pipeline, op events.Op, r events.Request) { p.SubmitLocal(op, []events.Request{r}) }
	for _, tt := range []struct {
		copies events.Copies
		prefix string
		slow   string
		submit func(*pipeline, events.Op, events.Request)
	}{
		{1, "a", "", locally},
		{1, "a", "", byMap},
		{1, "m", "get", byMap},
		{1, "m", "put append delete read", byMap},
		{3, "a", "get", byMap},
		{3, "a", "prepare accept", byMap},
		{3, "m", "get", byMap},
		{3, "m", "put append delete read", byMap},
	} {
		name := fmt.Sprint(tt.copies, "/", tt.prefix, "/", tt.slow)
		inNetwork(t, name, nodetest.Three(1, tt.copies), func(n *network) {
			slow, f := delay(time.Millisecond), faults{}
			for kind := range strings.FieldsSeq(tt.slow) {
				f[kind] = slow
			}
			n.inject(f)
			for i, p := range pipelines {
				n.runInOrder(fmt.Sprint(tt.prefix, i, "/"), p.commands, p.size, tt.submit)
			}
			time.Sleep(time.Second) // for the messages that no request has waited for
		})
	}
}

// A get whose value is longer than expected fails, and does not return what a later write of its pipeline has stored.
func TestBatch_OmittedValueWasReplaced(t *testing.T) {
	long := strings.Repeat("x", 1000)
	for later, want := range map[string]string{"m1": string(events.ErrBusy), "m2": long} {
		inNetwork(t, later, oneCopy, func(n *network) {
			n.set(long, "m1")
			p := n.pipeline()
			p.Submit(events.OpUpdate, update(events.UpdateAdd, "m1", "1")) // fails, so the value is no number
			p.Submit(events.OpGet, put("m1", ""))
			p.Submit(events.OpPut, put(later, "later"))
			n.check("get", p.finish()[1], want)
		})
	}
}

// A message that the caller sends itself starts only after the earlier requests that it could overtake have ended.
func TestBatch_OrdersForwardedMessages(t *testing.T) {
	for _, ops := range [][2]events.Op{{events.OpPut, events.OpGet}, {events.OpGet, events.OpPut}} {
		for _, forwarded := range [][2]bool{{false, true}, {true, false}, {true, true}} {
			if ops[0].Writes() && !forwarded[1] {
				continue // the get travels behind the write instead
			}
			inNetwork(t, fmt.Sprint(ops, forwarded), oneCopy, func(n *network) {
				waited := false
				b := n.android().NewBatch(func() { waited = true }, func() {})
				for i, op := range ops {
					if !forwarded[i] {
						b.Submit(op, put("m1", ""))
						continue
					}
					b.Order([]byte("m1"), op.Writes())
					b.Await("mac", op, 1, func(done func(error)) { done(nil) })
				}
				if !waited {
					n.t.Error("the second request has not waited for the first")
				}
				b.Wait()
			})
		}
	}
}

// Writes reach a node in order, also if the caller sends one itself, and only the first may overtake earlier messages.
func TestBatch_WritesLeaveInOrder(t *testing.T) {
	inNetwork(t, "", oneCopy, func(n *network) {
		n.inject(faults{"put": hold, "delete": hold})
		b := n.batch()
		b.Submit(events.OpPut, put("m1", "v"))
		b.Await("mac", events.OpPut, 1, func(done func(error)) {
			n.check("before the caller's message", n.sent(), "put m1")
			done(nil)
		})
		b.Submit(events.OpDelete, put("m1", ""))
		go b.Wait()

		first, second := n.next(), n.next()
		if second.reqs[0].Unordered {
			n.t.Error("the delete may overtake the put")
		}
		deliver(first)
		deliver(second)
	})
}

// A local request sees what an earlier rename has done to its second key, and a listing sees all earlier writes.
func TestBatch_LocalRenameAndListing(t *testing.T) {
	inNetwork(t, "", oneCopy, func(n *network) {
		p := n.pipeline()
		p.SubmitLocal(events.OpPut, []events.Request{put("a1", "v")})
		p.SubmitLocal(events.OpUpdate, []events.Request{rename("a1", "a2", "")})
		p.SubmitLocal(events.OpGet, []events.Request{put("a1", ""), put("a2", "")})
		p.SubmitLocal(events.OpKeys, []events.Request{{}})
		if a, err := p.LocalAnswers(2, 2); err != nil || len(a[0].Value) > 0 || string(a[1].Value) != "v" {
			n.t.Errorf("the gets returned %+v, %v; want nothing and v", a, err)
		}
		n.check("first key", string(p.Answers(4)[0].Key), "a2")
	})
}

// WaitForWrites returns only when the writes have been applied, also a single one that the batch has held back.
func TestBatch_WaitForWrites(t *testing.T) {
	for _, layout := range []events.Cluster{oneCopy, threeCopies} {
		inNetwork(t, layout.Copies.String(), layout, func(n *network) {
			b := n.batch()
			b.Submit(events.OpPut, put("m1", "v"))
			b.WaitForWrites()
			n.check("key", n.stored("m1"), "v")
		})
	}
}

// Requests follow an earlier write of their key to its coordinator, although another owner is preferred by now.
func TestBatch_KeepsTheCoordinatorOfAKey(t *testing.T) {
	inNetwork(t, "", threeCopies, func(n *network) {
		b := n.batch()
		b.Submit(events.OpPut, put("l1", "first"))
		b.Submit(events.OpPut, put("l2", "v"))
		n.Nodes["android"].Members().SetDialFailed("linux", true, n.Now())
		b.Submit(events.OpGet, put("l1", ""))
		b.Submit(events.OpPut, put("l1", "second"))
		n.check("outcomes", outcomes(b), "stored linux, stored linux, linux=first, stored linux")
	})
}

// While keys move, a node may refuse one write and execute the next. The retry must not reverse the two.
func TestBatch_KeepsOrderWhileKeysMove(t *testing.T) {
	inNetwork(t, "", oneCopy, func(n *network) {
		n.set("old", "l1", "l2")
		n.Change(nodetest.Swapped(2))
		n.start()
		n.inject(faults{"put l1": once(refuse(events.ErrStaleMap))})
		p := n.pipeline()
		p.Submit(events.OpPut, put("l1", "first"))
		p.Submit(events.OpDelete, put("l1", ""))
		n.check("errors", strings.Join(p.finish(), ""), "")
		n.check("key", n.stored("l1"), "none")
	})
}

// The new owner lacks a key, and by the time that the previous one is asked, the key has moved. It is not absent.
func TestBatch_SlowGetOfMovingKey(t *testing.T) {
	for _, at := range []string{"android", "mac"} {
		inNetwork(t, at, oneCopy, func(n *network) {
			n.set("41", "l1", "l2")
			n.Change(nodetest.Swapped(2))
			n.start()
			b := n.byName[at].NewBatch(func() {}, func() {})
			b.Submit(events.OpGet, put("l1", ""))
			b.Wait()

			n.run(events.OpUpdate, update(events.UpdateAdd, "l1", "1"))
			records, _, _ := n.Nodes["linux"].Store.Scan(nil, 1)
			if err := n.Nodes["linux"].Drop(n.Map, records); err != nil {
				n.t.Fatal(err)
			}
			n.Advance(quorum.MaxMovingRead + time.Millisecond)
			(&wan{Cluster: n.Cluster}).exchangeHeartbeats()
			n.check("get", outcomes(b), "mac=42")
		})
	}
}

// A get that is retried may see a newer state than a later get of its key. The later one must not return to the older.
func TestBatch_RetriedGetsNeverGoBack(t *testing.T) {
	for name, tt := range map[string]struct {
		meanwhile func(*network)
		want      string
	}{
		"written": {func(n *network) { n.set("new", "m1") }, "new"},
		"deleted": {func(n *network) { n.run(events.OpDelete, put("m1", "")) }, ""},
		"expired": {func(n *network) { n.Advance(200 * time.Millisecond) }, ""},
	} {
		for _, head := range []bool{false, true} {
			inNetwork(t, fmt.Sprint(name, "/", head), oneCopy, func(n *network) {
				n.run(events.OpPut, events.Request{Key: []byte("m1"), Value: []byte("old"), TTL: 100})
				n.inject(faults{"delete": once(refuse(events.ErrStaleMap)), "get": once(refuse(events.ErrStaleMap))})
				p := n.pipeline()
				p.Submit(events.OpDelete, put("m0", "")) // the next get is retried together with this one
				p.Submit(events.OpGet, events.Request{Key: []byte("m1"), Head: head})
				p.Submit(events.OpPut, put("m2", "v")) // ends the message that is refused
				p.Submit(events.OpGet, put("m1", ""))
				p.Wait()
				tt.meanwhile(n)
				n.check("the later get", p.finish()[3], tt.want)
			})
		}
	}
}

// Of the requests that have missed their cutoff, only those are sent again that no later one has overtaken.
func TestBatch_ResendsOnlyLateWrites(t *testing.T) {
	appendTo := func(key string) events.Request { return update(events.UpdateAppend, key, "+") }
	for name, tt := range map[string]struct {
		reqs         []events.Request
		late         int
		errors, keys string
	}{
		"another key":     {[]events.Request{appendTo("m1"), appendTo("m2")}, 1, ",", "1+ 2+"},
		"the same key":    {[]events.Request{appendTo("m1"), appendTo("m1")}, 1, ",", "1++ 2"},
		"invalid request": {[]events.Request{appendTo("m1"), appendTo("")}, 0, ",bad-request", "1+ 2"},
		"before a rename": {[]events.Request{appendTo("m2"), rename("m1", "m2", "")}, 0, "late,", "none 1"},
		"a rename":        {[]events.Request{rename("m1", "m2", ""), appendTo("m2")}, 0, "late,", "1 2+"},
	} {
		inNetwork(t, name, oneCopy, func(n *network) {
			n.set("1", "m1")
			n.set("2", "m2")
			n.inject(faults{"append": once(func(m *message) {
				m.reqs[tt.late].Cutoff = cutoff.Passed
				deliver(m)
			})})
			p := n.pipeline()
			for _, r := range tt.reqs {
				p.Submit(events.OpUpdate, r)
			}
			n.check("errors", strings.Join(p.finish(), ","), tt.errors)
			n.check("keys", n.stored("m1", "m2"), tt.keys)
		})
	}
}

// A long message normally gets a later cutoff. It must not if the message before it is certain to be refused.
func TestBatch_LongWriteStaysBehindLateOne(t *testing.T) {
	inNetwork(t, "", oneCopy, func(n *network) {
		n.Nodes["android"].Members().Link("mac").Clock = cutoff.Remote{}
		long := strings.Repeat("x", link.LongMessage)
		b := n.batch()
		b.Submit(events.OpPut, put("m1", "v"))
		b.Submit(events.OpUpdate, update(events.UpdateAppend, "m1", long))
		synctest.Wait()
		n.check("outcomes", outcomes(b), "stored mac, stored mac")
		n.check("key", n.stored("m1"), "v"+long)
	})
}

// No write of a batch is applied after the batch's cutoff, whichever way it takes.
func TestBatch_Cutoff(t *testing.T) {
	for _, layout := range []events.Cluster{oneCopy, threeCopies} {
		inNetwork(t, layout.Copies.String(), layout, func(n *network) {
			n.reliable = true
			b := n.batch()
			b.Cutoff = n.Nodes["android"].Cutoffs.Limit(0, time.Millisecond)
			time.Sleep(2 * time.Millisecond)
			for _, key := range []string{"a1", "m1"} {
				b.Submit(events.OpPut, put(key, "v"))
				n.check("put "+key, outcomes(b), "late")
				n.check(key, n.stored(key), "none")
			}
		})
	}
}

// A single write that the node proposes as a guest is applied once, and is not forwarded if it may have been applied.
func TestBatch_LoneWrite(t *testing.T) {
	inNetwork(t, "", threeCopies, func(n *network) {
		n.allowGuests()
		p := n.pipeline()
		for _, sum := range []string{"1", "2", "3"} {
			n.inject(nil)
			p.Submit(events.OpUpdate, update(events.UpdateAdd, "m"+sum, sum))
			n.check("result", p.finish()[0], sum)
			n.check("steps", n.sent(), fmt.Sprintf("accept m%s, prepare m%[1]s", sum))
			n.check("key", n.stored("m"+sum), sum)
		}

		// Only the coordinator can recognize a resend.
		n.inject(nil)
		p.Submit(events.OpPut, events.Request{Key: []byte("m4"), ID: []byte("id")})
		p.finish()
		n.check("steps of a write with an ID", n.sent(), "put m4")

		n.inject(faults{"accept": loseReply})
		p.Submit(events.OpUpdate, update(events.UpdateAdd, "m5", "1"))
		n.check("result without answers", p.finish()[0], string(events.ErrUnknown))
		n.check("steps without answers", n.sent(), "accept m5, prepare m5")
	})
}

// The answer to a get that the batch has given up on is not taken for the answer to a later request.
func TestBatch_IgnoresAbandonedAnswer(t *testing.T) {
	inNetwork(t, "", threeCopies, func(n *network) {
		n.set("old", "l1")
		n.inject(faults{"get l1": once(hold), "put m1": hold})
		b := n.batch()
		b.Submit(events.OpGet, put("l1", ""))
		n.check("get", outcomes(b), "android=old")
		abandoned := n.next()

		b.Submit(events.OpPut, put("m1", "v"))
		result := make(chan string, 1)
		go func() { result <- outcomes(b) }()
		write := n.next()
		deliver(abandoned)
		synctest.Wait()
		if len(result) > 0 {
			n.t.Fatalf("the put has ended before its delivery: %s", <-result)
		}
		deliver(write)
		n.check("put", <-result, "stored mac")
	})
}

// A batch returns its share of each budget, so that later requests do not wait for it for ever.
func TestBatch_ReturnsItsBudgets(t *testing.T) {
	inNetwork(t, "", oneCopy, func(n *network) {
		long := strings.Repeat("x", 20_000)
		n.set(long, "m1")
		for range 100 {
			p := n.pipeline()
			p.Submit(events.OpUpdate, update(events.UpdateAppend, "m1", ""))
			p.Submit(events.OpGet, put("m1", "")) // its value is fetched separately
			n.check("get", p.finish()[1], long)

			p.Await("mac", events.OpPut, 1000, func(done func(error)) { done(nil) })
			p.Wait()
			p.Reset()
		}
	})
}

// More old values than a batch may hold at once are all returned, in order.
func TestBatch_ManyOldValues(t *testing.T) {
	inNetwork(t, "", oneCopy, func(n *network) {
		n.set("0", "m1")
		p := n.pipeline()
		var want []string
		for i := range 3 * coordinator.MaxValues {
			r := update(events.UpdateSet, "m1", fmt.Sprint(i+1))
			r.Old = true
			p.Submit(events.OpUpdate, r)
			want = append(want, fmt.Sprint(i))
		}
		if got := p.finish(); !slices.Equal(got, want) {
			n.t.Errorf("got %v, want %v", got, want)
		}
	})
}
