package paxos

import (
	"slices"
	"testing"
	"time"

	"dht/events"
)

// Answers are paired with requests by index, so a request that is queued again must take its answer with it.
func TestTakeBlocked_KeepsAnswersWithTheirRequests(t *testing.T) {
	now := time.Now()
	patient := &Request{Deadline: now.Add(time.Minute)}
	overdue := &Request{Deadline: now}
	r := &proposal{requests: []*Request{patient, overdue}}
	r.current.answers = []events.Answer{{Code: events.ErrLate}, {Code: events.ErrBusy}}

	blocked := r.takeBlocked(now)
	if !slices.Equal(blocked, []*Request{patient}) || !slices.Equal(r.requests, []*Request{overdue}) {
		t.Fatalf("queued %v again and kept %v, want the patient request and the overdue one", blocked, r.requests)
	}
	if got := r.current.answers[0].Code; got != events.ErrBusy {
		t.Errorf("the overdue request is answered %q, want %q", string(got), string(events.ErrBusy))
	}
}
