package sim

import (
	"errors"
	"testing"
	"time"

	"dht/events"
	"dht/nodes/txn"
)

// putFirst returns a transaction that writes the first of its keys.
func putFirst(keys ...[]byte) *txn.Txn {
	t := &txn.Txn{Do: func(v *txn.View) error {
		v.Submit(events.OpPut, events.Request{Key: keys[0], Value: []byte("1")})
		return nil
	}}
	t.Add(keys...)
	return t
}

func TestScenario_ReadKeyIsNotRewritten(t *testing.T) {
	s := newScenario(t, 3, 3)
	want := s.add("n1", "7").Version
	err := s.transact("n1", putFirst(s.other, s.key))
	if got := s.machine("n1").disk.records[string(s.key)].Version; err != nil || got != want {
		t.Errorf("got %v and the ballot %s, want %s", err, got, want)
	}
}

// A transaction that writes nothing or fails must not report an outdated local copy.
func TestScenario_OutdatedGuess(t *testing.T) {
	for _, result := range []error{nil, events.ErrNotNumber} {
		s := newScenario(t, 3, 3)
		s.add("n1", "7")
		delete(s.machine("n3").disk.records, string(s.key))

		exists := false
		transaction := &txn.Txn{Do: func(v *txn.View) error {
			exists = v.Exists(s.key)
			return result
		}}
		transaction.Add(s.key)
		if err := s.transact("n3", transaction); !errors.Is(err, result) || !exists {
			t.Errorf("got %v and exists = %v, want %v and true", err, exists, result)
		}
	}
}

func TestScenario_NoGuessWithoutQuorum(t *testing.T) {
	s := newScenario(t, 3, 3)
	s.isolate("n1")
	s.run(s.now + 20*time.Second)
	if _, ok := s.machine("n1").process.gateway.shared.Guess(s.key, events.LevelQuorum); ok {
		t.Error("an isolated node guesses")
	}
}

func TestScenario_AbandonedTransactionIsNotValidated(t *testing.T) {
	s := newScenario(t, 3, 3)
	s.network.tap = func(_ link, op events.Op, message, _ []byte) {
		if op == events.OpGet {
			t.Errorf("it has sent the get %s", message)
		}
	}
	transaction := &txn.Txn{Do: func(*txn.View) error { return txn.ErrAbandoned }}
	transaction.Add(s.key, s.other)
	if err := s.transact("n1", transaction); !errors.Is(err, txn.ErrAbandoned) {
		t.Errorf("got %v, want ErrAbandoned", err)
	}
}

// keepWriting puts a key ten times for each sync, for 0.3 s.
func (s *scenario) keepWriting(key []byte) {
	p := s.machine("n1").process
	for at := time.Duration(0); at < 300*time.Millisecond; at += s.params.sync / 10 {
		p.after(at, func() {
			p.gateway.shared.Do(events.OpPut, events.Request{Key: key}, 0, func(events.Answer, error) {})
		})
	}
	s.run(s.now + 10*time.Millisecond)
}

func TestScenario_TransactionBesidePlainWrites(t *testing.T) {
	s := newScenario(t, 3, 3)
	for _, keys := range [][][]byte{{s.key}, {s.key, s.other}, {s.other, s.key}} {
		s.keepWriting(s.key)
		transaction := putFirst(keys...)
		if err := s.transact("n3", transaction); err != nil || transaction.Conflicts > 1 {
			t.Errorf("%s: got %v after %d conflicts, want at most one", keys, err, transaction.Conflicts)
		}
	}
}

func TestScenario_RenameBesidePlainWrites(t *testing.T) {
	s := newScenario(t, 3, 3)
	s.keepWriting(s.key)
	s.keepWriting(s.other)
	r := events.Request{To: "n1", Update: events.UpdateRename, Other: s.other, Left: 100}
	if a := s.do("n1", events.OpUpdate, r); a.Status != events.StatusStored {
		t.Errorf("got %s: %s", a.Status, a.Error)
	}
}
