//go:build unix

package chaos_test

import (
	"context"
	"fmt"
	"os"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"dht/nodes/nodetest/needs"
)

// A restore uses the true time that the user gives, whatever the machines' clocks have shown in between.
func TestRestore_AfterWrongClocks(t *testing.T) {
	needs.Time(t)
	t.Parallel()
	c := newClocked(t, buildClock(t), 1)
	c.turnHistoryOn()
	beforeCut := c.writeAndNoteTime("before the power cut")

	for i := range c.keys {
		c.stop(i, syscall.SIGKILL)
	}
	c.setAll(-30 * time.Minute)
	c.run(0, 1, 2)
	c.awaitAnswers()
	withoutClock := c.writeAndNoteTime("after a boot without a clock")

	c.setAll(0)
	c.writeAndNoteTime("after the correction")
	c.setAll(2 * time.Hour)
	c.awaitExpiryClocks(time.Now().Add(2 * time.Hour))
	c.setAll(0)
	c.send(0, "SET", "lock", "held", "PX", "100")
	onceAhead := c.writeAndNoteTime("after the clocks were ahead")
	c.writeAndNoteTime("at last")

	if out, _ := c.command("", "doctor"); !strings.Contains(out, "the expiry clock is 2h0m0s ahead") {
		t.Errorf("doctor does not show the offset:\n%s", out)
	}
	if out, err := c.command("", "dump", "--at", onceAhead); err != nil || strings.Contains(out, "held") {
		t.Errorf("want a dump without the lock, which had expired: %v\n%s", err, out)
	}
	c.restart(0) // the correction must be on disk
	for at, want := range map[string]string{
		beforeCut:    "before the power cut",
		withoutClock: "after a boot without a clock",
		onceAhead:    "after the clocks were ahead",
	} {
		if _, err := c.command("", "restore", "--prefix", "key-", "--to", at, "--yes"); err != nil {
			t.Fatalf("restore the state %s: %v", want, err)
		}
		for _, key := range c.keys {
			if got := string(c.send(0, "GET", key).Text); got != want {
				t.Errorf("%s is %q, want %q", key, got, want)
			}
		}
	}
}

func (c *clocked) turnHistoryOn() {
	c.t.Helper()
	text, err := os.ReadFile(c.files[0])
	if err == nil {
		err = os.WriteFile(c.files[0], append([]byte("history = \"7d\"\n"), text...), 0o600)
	}
	if err == nil {
		_, err = c.command("", "apply", c.files[0], "--yes")
	}
	if err != nil {
		c.t.Fatal(err)
	}
}

// writeAndNoteTime writes all keys, and returns the true time in the middle of a pause that follows.
func (c *clocked) writeAndNoteTime(value string) string {
	c.t.Helper()
	for _, key := range c.keys {
		if reply := c.send(0, "SET", key, value); reply.Kind == '-' {
			c.t.Fatalf("SET %s: %s", key, reply.Text)
		}
	}
	const pause = 5 * time.Second // history has a precision of two seconds
	middle := time.Now().Add(pause / 2)
	c.awaitExpiryClocks(c.expiryClock(0).Add(pause))
	return fmt.Sprintf("@%.3f", float64(middle.UnixMilli())/1000)
}

func (c *clocked) expiryClock(i int) time.Time {
	const script = "local t = redis.call('TIME') return t[1] * 1000 + math.floor(t[2] / 1000)"
	millis, _ := strconv.ParseInt(string(c.send(i, "EVAL", script, "0").Text), 10, 64) // an error yields 1970
	return time.UnixMilli(millis)
}

func (c *clocked) awaitExpiryClocks(t time.Time) {
	c.t.Helper()
	for i := range c.keys {
		if !eventually(c.t, time.Minute, func(context.Context) bool { return c.expiryClock(i).After(t) }) {
			c.t.Fatalf("the expiry clock of %s shows %v, want %v", name(i), c.expiryClock(i), t)
		}
	}
}
