package redis

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestTurns(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var turns turns
		expectWait := func(client, key string, losses int, want time.Duration) {
			t.Helper()
			start := time.Now()
			turns.await(key, losses)
			if got := time.Since(start); got != want {
				t.Errorf("%s has waited %v, want %v", client, got, want)
			}
		}
		turns.lost("k", minLosses-1)
		expectWait("the rival of an occasional loser", "k", 0, 0)

		turns.lost("k", 4)
		turns.lost("k", 9)
		turns.won("k", 0)
		expectWait("a client of another key", "other", 0, 0)
		expectWait("the client with most losses", "k", 9, 0)
		time.AfterFunc(time.Millisecond, func() { turns.won("k", 9) })
		expectWait("a client with fewer losses", "k", 4, time.Millisecond)

		turns.lost("k", 5)
		expectWait("the rival of a client that has given up", "k", 0, turnLength)
	})
}
