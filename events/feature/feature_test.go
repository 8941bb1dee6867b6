package feature

import (
	"encoding/json"
	"testing"

	"dht/events"
)

// Released nodes cannot change what they announce, so each field must keep its meaning.
func TestOf(t *testing.T) {
	revision2 := []Feature{Collections, GroupCommit, Summaries, OldReads}
	tests := map[string][]Feature{
		`{}`:                             nil,
		`{"intents":true}`:               {Intents},
		`{"knows_hash_tags":true}`:       {HashTags, Reconciliation},
		`{"settings":"a digest"}`:        {Settings},
		`{"outcomes":true}`:              {Outcomes},
		`{"confines":true}`:              {Confinement},
		`{"recalls":true}`:               {Recalls},
		`{"lock_expiries":true}`:         {LockExpiries},
		`{"history":{"supported":true}}`: {History},
		`{"authors":true}`:               {Authors},
		`{"redis_revision":1}`:           {Collections},
		`{"redis_revision":2}`:           revision2,
		`{"redis_revision":3}`:           append(revision2, Spaces),
		`{"redis_revision":4}`:           append(revision2, Spaces, Guests, StagedCommits, UnitRefusals),
	}

	var announced Set
	for text, features := range tests {
		var info events.Info
		if err := json.Unmarshal([]byte(text), &info); err != nil {
			t.Fatal(err)
		}

		got := Of(&info)
		if want := when(true, features...); got != want {
			t.Errorf("Of(%s) = %b, want %b", text, got, want)
		}
		announced |= got
	}
	if announced != All {
		t.Errorf("no info announces the features %b", All&^announced)
	}
}
