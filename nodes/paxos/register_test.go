package paxos

import (
	"slices"
	"strconv"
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

// A proposal has one level and one way of treating intents, and a guest's proposal may be handed back as a whole.
func TestCanCombine(t *testing.T) {
	plain := Request{Request: events.Request{Level: events.LevelQuorum}}
	for name, tt := range map[string]struct {
		next Request
		want bool
	}{
		"the same kind":   {plain, true},
		"another level":   {Request{Request: events.Request{Level: events.LevelAll}}, false},
		"a raw request":   {Request{Request: events.Request{Level: events.LevelQuorum, Raw: true}}, false},
		"a guest's write": {Request{Request: plain.Request, guestOf: "mac"}, false},
	} {
		if got := canCombine(&plain, &tt.next); got != tt.want {
			t.Errorf("%s: got %t, want %t", name, got, tt.want)
		}
	}
}

// Only the last write of a proposal is stored, but undoing a command needs the records before and after its write.
func TestCanCombine_KeepsCommandsApart(t *testing.T) {
	command := &Request{Request: events.Request{Author: events.NewCommand("dht delete", time.Now())}}
	if other := (&Request{}); canCombine(command, other) || canCombine(other, command) {
		t.Error("the write of a command is combined with that of another author")
	}
}

// A register that is in use must stay its key's only one, or two proposals for the key could run at once.
func TestRelease_EvictsOnlyUnusedRegisters(t *testing.T) {
	pr := &Proposer{registers: map[string]*register{}}
	use := func(key string) (reg *register, release func(keep bool)) {
		q := &Request{Request: events.Request{Key: []byte(key)}}
		reg, err := pr.register(q)
		if err != nil {
			t.Fatal(err)
		}
		return reg, func(keep bool) { pr.release(reg, []*Request{q}, keep) }
	}

	// The first register of the key is kept, and then dropped, as after a transaction's lock and its release.
	first, release := use("k")
	release(true)
	_, release = use("k")
	first.keep = false
	release(false)
	if len(pr.registers) > 0 {
		t.Fatal("a register that knows nothing is kept")
	}

	inUse, _ := use("k")
	for i := range maxUnused + 1 {
		_, release := use(strconv.Itoa(i))
		release(true)
	}
	if pr.registers["k"] != inUse || pr.registers["0"] != nil || len(pr.registers) != maxUnused+1 {
		t.Errorf("there are %d registers; want the one in use, and the last %d others", len(pr.registers), maxUnused)
	}
}

// History needs each write of a transaction, to undo all of them.
func TestCanCombine_KeepsTheWriteOfATransaction(t *testing.T) {
	release := &Request{}
	release.Request.Author = events.NewConnection().In(events.NewTransaction(events.Version{1}, 2, false))
	if canCombine(release, &Request{}) {
		t.Error("a put may replace the write before it is stored")
	}
}
