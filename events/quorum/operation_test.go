package quorum_test

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"dht/events"
	"dht/events/quorum"
)

// describe formats a request and its recipients, such as "get head linux+mac".
func describe(a *quorum.Ask) string {
	words := []string{string(a.Op)}
	if a.Request.Head {
		words = append(words, "head")
	}
	if a.Request.Update != "" {
		words = append(words, string(a.Request.Update))
	}
	if a.Request.AlsoAsked {
		words = append(words, "again")
	}
	if a.Request.Expires != 0 {
		words = append(words, fmt.Sprint("expires=", a.Request.Expires))
	}
	return strings.Join(append(words, strings.Join(a.Nodes, "+")), " ")
}

// play checks that o takes exactly the given steps, and returns its outcome. Each step has the form
// "expected request → answers"; see answers for the notation.
func play(t *testing.T, o *quorum.Operation, steps []string) quorum.Outcome {
	t.Helper()
	more := true
	for i, step := range steps {
		want, reply, _ := strings.Cut(step, " → ")
		if !more {
			t.Fatalf("step %d: got no request, want %q", i, want)
		}
		if got := describe(o.Ask()); got != want {
			t.Fatalf("step %d: got request %q, want %q", i, got, want)
		}
		for _, a := range answers(reply) {
			o.Tally().Add(a)
		}
		more = o.Next()
	}
	if more {
		t.Fatalf("unexpected request: %s", describe(o.Ask()))
	}
	return o.Outcome()
}

// The recipients of the first step are the key's owners.
var operationCases = map[string]struct {
	op        events.Op
	broadcast bool
	steps     []string
	want      string
	err       error
}{
	"get": {events.OpGet, false, []string{
		"get linux → linux found version=1",
	}, "found linux", nil},
	"get, another node may hold the key": {events.OpGet, false, []string{
		"get linux → linux found version=1 also-ask=mac",
		"get mac → mac found version=2",
	}, "found mac", nil},
	"get, broadcast": {events.OpGet, true, []string{
		"get linux → linux found version=1 also-ask=mac, mac found version=2",
	}, "found mac", nil},
	"get, the other node is unresponsive": {events.OpGet, false, []string{
		"get linux → linux absent also-ask=mac",
		"get mac → ",
	}, "", events.ErrOwnerOffline},
	"put": {events.OpPut, false, []string{
		"put linux → linux stored version=1",
	}, "stored linux", nil},
	"delete": {events.OpDelete, false, []string{
		"delete linux → linux absent",
	}, "absent linux", nil},
	"delete, another node holds the key": {events.OpDelete, false, []string{
		"delete linux → linux absent version=2 also-ask=mac",
		"get head linux+mac → linux deleted version=2, mac found version=1",
	}, "deleted linux", nil},
	"delete, a removed node holds the key": {events.OpDelete, false, []string{
		"delete linux → linux absent version=2 also-ask=pi",
		"get head linux+pi → linux deleted version=2, pi found version=1",
	}, "deleted linux", nil},
	"delete, already deleted": {events.OpDelete, false, []string{
		"delete linux → linux absent version=2 before=1 also-ask=mac",
		"get head linux+mac → linux deleted version=2, mac found version=1",
	}, "absent linux", nil},
	"delete, already deleted on another node": {events.OpDelete, false, []string{
		"delete linux → linux absent version=3 also-ask=mac+pi",
		"get head linux+mac+pi → linux deleted version=3, mac deleted version=2, pi found version=1",
	}, "absent linux", nil},
	"delete, one node is unresponsive": {events.OpDelete, false, []string{
		"delete linux → linux absent version=3 also-ask=mac+pi",
		"get head linux+mac+pi → linux deleted version=3, pi found version=1",
	}, "", events.ErrUnknown},
	"delete, the owner's value was stale": {events.OpDelete, false, []string{
		"delete linux → linux deleted version=3 before=1 also-ask=mac",
		"get head linux+mac → linux deleted version=3, mac deleted version=2",
	}, "absent linux", nil},
	"delete, the owner's value was current": {events.OpDelete, false, []string{
		"delete linux → linux deleted version=3 before=2 also-ask=mac",
		"get head linux+mac → linux deleted version=3, mac found version=1",
	}, "deleted linux", nil},
	"delete, written again meanwhile": {events.OpDelete, false, []string{
		"delete linux → linux absent version=1 also-ask=mac",
		"get head linux+mac → linux found version=2, mac absent",
	}, "absent linux", nil},
	"delete, each owner assigns a version": {events.OpDelete, false, []string{
		"delete linux+mac → linux deleted version=2 before=1 also-ask=android, mac deleted version=3 before=1",
		"get head linux+mac+android → linux deleted version=2, mac deleted version=3, android absent",
	}, "deleted mac", nil},
	"delete, the second owner names the holder": {events.OpDelete, false, []string{
		"delete linux+mac → linux absent version=2, mac absent version=2 also-ask=android",
		"get head linux+mac+android → linux deleted version=2, mac deleted version=2, android found version=1",
	}, "deleted linux", nil},
	"delete, no other node holds the key": {events.OpDelete, true, []string{
		"delete linux → linux absent also-ask=mac",
		"get head linux+mac → linux deleted version=2, mac absent",
	}, "absent linux", nil},
	"delete, another node holds an intent": {events.OpDelete, false, []string{
		"delete linux → linux absent version=2 also-ask=mac",
		"get head linux+mac → linux deleted version=2, mac busy intent version=1",
	}, "deleted linux", nil},
	"delete, refused": {events.OpDelete, false, []string{
		"delete linux → linux readonly also-ask=mac",
	}, "", events.ErrReadOnly},
	"update, not repeated once it is applied": {events.OpUpdate, false, []string{
		"update add linux → linux stored version=2 also-ask=mac",
	}, "stored linux", nil},
	"update, the owner refuses the newer value": {events.OpUpdate, false, []string{
		"update add linux → linux absent also-ask=mac",
		"get linux+mac → linux absent, mac found version=1",
		"update adopt linux → linux readonly",
	}, "", events.ErrReadOnly},
	"update": {events.OpUpdate, false, []string{
		"update add linux → linux stored version=1",
	}, "stored linux", nil},
	"update, absent key": {events.OpUpdate, false, []string{
		"update add linux → linux absent",
	}, "absent linux", nil},
	"update, no other node holds the key": {events.OpUpdate, false, []string{
		"update add linux → linux absent also-ask=mac",
		"get linux+mac → linux absent, mac absent",
		"update add again linux → linux stored version=2",
	}, "stored linux", nil},
	"update, the owner's value is newer": {events.OpUpdate, false, []string{
		"update add linux → linux absent also-ask=mac",
		"get linux+mac → linux found version=2, mac found version=1",
		"update add again linux → linux stored version=2",
	}, "stored linux", nil},
	"update, another node's value is newer": {events.OpUpdate, true, []string{
		"update add linux → linux absent also-ask=mac",
		"get linux+mac → linux absent, mac found version=1",
		"update adopt linux → linux stored version=1",
		"update add again linux → linux stored version=2",
	}, "stored linux", nil},
	"update, another node has a tombstone": {events.OpUpdate, true, []string{
		"update add linux → linux absent also-ask=mac",
		"get linux+mac → linux found version=1 also-ask=mac, mac deleted version=2",
		"update adopt expires=1 linux → linux stored version=2",
		"update add again linux → linux stored version=2",
	}, "stored linux", nil},
	"update, a newer write arrives": {events.OpUpdate, false, []string{
		"update add linux → linux absent also-ask=mac",
		"get linux+mac → linux absent, mac found version=1",
		"update adopt linux → linux superseded version=2",
		"update add again linux → linux unchanged",
	}, "unchanged linux", nil},
	"update, the other node is unresponsive": {events.OpUpdate, false, []string{
		"update add linux → linux absent also-ask=mac",
		"get linux+mac → linux absent",
	}, "", events.ErrOwnerOffline},
	"update, the owner stops answering": {events.OpUpdate, false, []string{
		"update add linux → linux absent also-ask=mac",
		"get linux+mac → linux absent, mac found version=1",
		"update adopt linux → ",
	}, "", events.ErrUnknown},
}

func TestOperation(t *testing.T) {
	for name, tt := range operationCases {
		t.Run(name, func(t *testing.T) {
			r := events.Request{Key: []byte("k")}
			if tt.op == events.OpUpdate {
				r.Update = events.UpdateAdd
			}
			first, _, _ := strings.Cut(tt.steps[0], " → ")
			owners := strings.Split(first[strings.LastIndex(first, " ")+1:], "+")
			o := quorum.Begin(quorum.Question{Op: tt.op, Nodes: nodes, Owners: owners, Broadcast: tt.broadcast}, r)
			got := play(t, o, tt.steps)
			if !errors.Is(got.Err, tt.err) || tt.err == nil && fmt.Sprint(got.Status, " ", got.Winner.Node) != tt.want {
				t.Errorf("got %s from %s (%v), want %s (%v)", got.Status, got.Winner.Node, got.Err, tt.want, tt.err)
			}
		})
	}
}

// If the only owner does not answer, the cause is returned as the error. With several owners, the error is generic.
func TestTally_NoAnswer(t *testing.T) {
	cause := fmt.Errorf("%w: nothing was done", events.ErrOwnerOffline)
	for _, op := range []events.Op{events.OpPut, events.OpGet} {
		tally := quorum.New(quorum.Question{Op: op, Nodes: nodes, Owners: []string{"linux"}})
		tally.NoAnswer("mac", events.ErrInternal)
		tally.NoAnswer("linux", cause)
		if err := tally.Outcome().Err; err != cause {
			t.Errorf("%s: %v, want %v", op, err, cause)
		}

		// "Nothing was done" must not be reported of an owner that may have executed the request, or has done so.
		tally.Add(answers(map[events.Op]string{events.OpPut: "linux stored", events.OpGet: "linux found"}[op])[0])
		if err := tally.Outcome().Err; err != nil {
			t.Errorf("%s that the owner has answered after all: %v", op, err)
		}
		tally = quorum.New(quorum.Question{Op: op, Nodes: nodes, Owners: []string{"linux"}})
		tally.NoAnswer("mac", cause)
		if err := tally.Outcome().Err; errors.Is(err, cause) {
			t.Errorf("%s: got %v, which concerns another node", op, err)
		}

		tally = quorum.New(quorum.Question{Op: op, Nodes: nodes, Owners: []string{"linux", "mac"}})
		tally.NoAnswer("linux", cause)
		if err := tally.Outcome().Err; errors.Is(err, cause) {
			t.Errorf("%s with two owners: got %v, want a generic error", op, err)
		}
	}
}

// A write is repeated after an intent is resolved only if it has had no effect.
func TestOutcome_AwaitsIntent(t *testing.T) {
	for _, tt := range []struct {
		op     events.Op
		owners []string
		steps  []string
		want   bool
	}{
		{events.OpPut, nodes[:1], []string{"put linux → linux busy intent version=1"}, true},
		{events.OpPut, nodes[:1], []string{"put linux → linux busy"}, false},
		{events.OpPut, nodes[:2], []string{"put linux+mac → linux stored, mac busy intent version=1"}, false},
		{events.OpUpdate, nodes[:1], []string{
			"update linux → linux absent also-ask=mac",
			"get linux+mac → linux absent, mac busy intent version=1",
		}, true},
		{events.OpDelete, nodes[:1], []string{
			"delete linux → linux absent version=1 also-ask=mac",
			"get head linux+mac → linux deleted version=1, mac busy intent version=2",
		}, false},
	} {
		o := quorum.Begin(quorum.Question{Op: tt.op, Nodes: nodes, Owners: tt.owners}, events.Request{})
		if got := play(t, o, tt.steps); got.AwaitsIntent() != tt.want {
			t.Errorf("%q: AwaitsIntent() = %t after %v", tt.steps, !tt.want, got.Err)
		}
	}
}
