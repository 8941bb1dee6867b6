package quorum_test

import (
	"strings"
	"testing"
	"time"

	"dht/events"
	"dht/events/quorum"
)

// A value that one owner reported as expired during the read stays expired in the prepare round, unless that round
// finds a newer value.
func TestWrite_ExpiryOutlastsTheRead(t *testing.T) {
	clock := events.NewClock(time.Now)
	old, newer, ballot := clock.Next(), clock.Next(), clock.Next()
	for promised, want := range map[events.Version]bool{old: true, newer: false} {
		var w quorum.Write
		w.SetGroups([]quorum.Group{{Nodes: []string{"linux", "mac"}, Need: 2}}, nil)
		w.Read()
		w.Add(quorum.Reading, events.Version{},
			&events.Answer{Node: "mac", Status: events.StatusDeleted, Version: old, Expires: 1})
		w.Prepare(ballot)
		w.Add(quorum.Preparing, ballot, &events.Answer{Node: "mac", Status: events.StatusFound, Version: promised})
		if w.HasExpired() != want {
			t.Errorf("%s expired and the current version is %s: Ended() = %v, want the opposite", old, promised, !want)
		}
	}
}

// owners is the group of three owners, of which two are a quorum.
var owners = []quorum.Group{{Nodes: nodes, Need: 2}}

// vote runs a phase of w, under ballot 3 unless it is a read, and adds the answers in text.
func vote(w *quorum.Write, phase quorum.Phase, text string) {
	switch phase {
	case quorum.Reading:
		w.Read()
	case quorum.Preparing:
		w.Prepare(last)
	case quorum.Accepting:
		w.Accept(last, true)
	}
	for _, a := range answers(text) {
		w.Add(phase, w.Ballot(), &a)
	}
}

// The key is moving from pi. Reads and prepares need its answer, and accepts do not.
func TestWrite_Votes(t *testing.T) {
	for _, tt := range []struct {
		phase   quorum.Phase
		answers string
		want    quorum.Result
		missing string
		stored  string
	}{
		{quorum.Reading, "linux absent, mac absent", quorum.Open, "android pi", ""},
		{quorum.Preparing, "linux absent, mac absent", quorum.Open, "android pi", ""},
		{quorum.Preparing, "linux absent, mac absent, pi found version=2", quorum.Won, "android", ""},
		{quorum.Preparing, "linux absent, mac absent, pi not-stored", quorum.Won, "android", ""},
		// A record at the ballot would hide the proposal.
		{quorum.Preparing, "linux absent, mac absent, pi found version=3", quorum.Lost, "android", ""},
		// An owner that denies being one has promised nothing.
		{quorum.Preparing, "linux absent, mac not-stored, pi absent", quorum.Open, "android", ""},
		// Only the first answer of a node counts, and only if it is an acceptor.
		{quorum.Preparing, "linux absent, mac busy, mac absent, nas absent, pi absent", quorum.Open, "android", ""},
		{quorum.Accepting, "linux stored, mac stored", quorum.Won, "android", "linux mac"},
		{quorum.Accepting, "linux stored, mac superseded", quorum.Open, "android", "linux"},
		{quorum.Accepting, "linux stored, mac found version=1, android not-stored", quorum.Lost, "", "linux"},
		{quorum.Accepting, "linux stored, pi not-stored", quorum.Open, "mac android", "linux"},
	} {
		var w quorum.Write
		w.SetGroups(owners, []quorum.Group{{Nodes: []string{"pi"}, Need: 1}})
		vote(&w, tt.phase, tt.answers)

		missing, stored := strings.Join(w.Missing(), " "), strings.Join(w.Stored(), " ")
		if w.Result() != tt.want || missing != tt.missing || stored != tt.stored {
			t.Errorf("phase %d, %s: result %d, missing %q, stored at %q; want %d, %q, %q",
				tt.phase, tt.answers, w.Result(), missing, stored, tt.want, tt.missing, tt.stored)
		}
	}
}

// A write builds on the newest record, and never takes its value from an older one.
func TestWrite_NewestRecord(t *testing.T) {
	type state struct {
		value                       string
		lacksValue, expired, agreed bool
	}
	for text, want := range map[string]state{
		"linux absent, mac absent":                                   {agreed: true},
		"linux found version=1 value=a, mac superseded version=2":    {value: "a"},
		"linux absent, mac busy":                                     {},
		"linux found version=1 value=a, mac found version=2 value=b": {value: "b"},
		"linux found version=2 omitted, mac found version=1 value=a": {lacksValue: true},
		"linux found version=2 omitted, mac found version=2 value=b": {value: "b", agreed: true},
		"linux found version=2 value=b, mac found version=2 omitted": {value: "b", agreed: true},
		"linux found version=2 value=b, mac deleted version=2":       {value: "b", expired: true, agreed: true},
		"linux deleted version=1, mac found version=2 value=b":       {value: "b"},
	} {
		var w quorum.Write
		w.SetGroups(owners, nil)
		vote(&w, quorum.Reading, "android found version=1 omitted") // an earlier phase leaves nothing behind
		vote(&w, quorum.Reading, text)

		base, _ := w.Base()
		if got := (state{string(base.Value), w.LacksValue(), w.HasExpired(), w.Agreed()}); got != want {
			t.Errorf("%s: got %+v, want %+v", text, got, want)
		}
	}
}

// The answers to an accept hold no record, so they leave the base as it is.
func TestWrite_AcceptKeepsTheBase(t *testing.T) {
	var w quorum.Write
	w.SetGroups(owners, nil)
	vote(&w, quorum.Preparing, "linux found version=1 value=a, mac absent")
	vote(&w, quorum.Accepting, "linux stored version=3")
	if base, basis := w.Base(); string(base.Value) != "a" || basis != quorum.Untouched {
		t.Errorf("got base %q (%d), want the record that the prepare has found", base.Value, basis)
	}
}

// A node that is no acceptor under the new map may hold a value that was deleted since.
func TestWrite_ForgetsFormerAcceptors(t *testing.T) {
	var w quorum.Write
	w.SetGroups([]quorum.Group{{Nodes: []string{"linux", "mac", "pi"}, Need: 2}}, nil)
	w.SetGroups(owners, nil)
	vote(&w, quorum.Preparing, "pi found version=1 value=a, linux absent, mac absent")
	if base, _ := w.Base(); base.Known() {
		t.Errorf("got base %q, want none", base.Value)
	}
}
