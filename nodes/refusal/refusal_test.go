package refusal

import (
	"encoding/json"
	"fmt"
	"log/slog"
	"os"
	"reflect"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"dht/events"
)

func newLoggedLedger() (*Ledger, *strings.Builder) {
	var log strings.Builder
	return NewLedger(slog.New(slog.NewTextHandler(&log, nil))), &log
}

func TestLedger_CountsAndLogsUntilADayIsQuiet(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l, log := newLoggedLedger()
		for name := range strings.FieldsSeq("LLEN LPUSH LPOP RPUSH RPOP RPOP") {
			l.Add("jobs", "client", Refusal{Reason: Unsupported, Command: name})
			time.Sleep(Recent - time.Second)
		}

		want := []events.RefusalCount{{
			User:         "jobs",
			Reason:       "unsupported",
			Commands:     []string{"RPOP", "LLEN", "LPUSH", "LPOP"},
			MoreCommands: true,
			Count:        6,
			AgeMS:        (Recent - time.Second).Milliseconds(),
		}}
		if got := l.Counts(); !reflect.DeepEqual(got, want) || strings.Count(log.String(), "\n") != 1 {
			t.Errorf("got %+v, want %+v and one line in the log:\n%s", got, want, log)
		}

		time.Sleep(time.Second)
		l.Add("jobs", "client", Refusal{Reason: Unsupported, Command: "XADD"})
		if got := l.Counts(); got[0].Count != 1 || !strings.Contains(log.String(), "no support for XADD") {
			t.Errorf("after a quiet day, got %+v and the log:\n%s", got, log)
		}

		time.Sleep(Recent)
		if got := l.Counts(); len(got) > 0 {
			t.Errorf("%+v is still recent", got)
		}
	})
}

func TestLedger_IsBounded(t *testing.T) {
	l, log := newLoggedLedger()
	const users = 10 * maxCounts
	for i := range users {
		l.Add(fmt.Sprint("user", i), "client", Refusal{Reason: Flush})
	}

	counts := l.Counts()
	if lines := strings.Count(log.String(), "\n"); len(counts) != maxCounts+1 || lines != len(counts) {
		t.Fatalf("got %d counts and %d lines in the log, want %d", len(counts), lines, maxCounts+1)
	}
	if shared := counts[0]; shared.User != "" || shared.Count != users-maxCounts {
		t.Errorf("the further users have the count %+v", shared)
	}
}

func TestLedger_QuotesAndShortensKeys(t *testing.T) {
	l, _ := newLoggedLedger()
	key := "a\n\x1b[2J\xff{commands}" + strings.Repeat("k", 1000)
	l.Add("app", "client", Refusal{Reason: CollectionFull, Command: "HSET", Key: Shorten([]byte(key))})

	var counts []events.RefusalCount
	reply, err := l.HandleList(nil)
	if err != nil || json.Unmarshal(reply, &counts) != nil {
		t.Fatalf("got %s, %v", reply, err)
	}
	want := `app: 1 write refused, because "a\n\x1b[2J�{commands}` + strings.Repeat("k", 47) + `…" is full`
	if got := Problem(counts[0]); got != want {
		t.Errorf("got  %s\nwant %s", got, want)
	}

	if got := Problem(l.Counts()[0]); got != "app: 1 write refused, because a hash, set or sorted set is full" {
		t.Errorf("without the verb, got %s", got)
	}
}

func TestProblem_NamesWhatIsFrequentNow(t *testing.T) {
	l, _ := newLoggedLedger()
	add := func(times int, name string) {
		for range times {
			l.Add("app", "client", Refusal{Reason: CollectionFull, Key: name})
			l.Add("app", "client", Refusal{Reason: Unsupported, Command: name})
		}
	}
	add(200, "fixed")
	add(50, "main")
	for rare := range strings.FieldsSeq("a b c") {
		add(1, rare)
	}

	counts := l.countsWithKeys()
	for i, want := range []string{
		`app: 253 writes refused, because "main" is full, among others`,
		"app: 253 commands refused, because there is no support for main, fixed, a, b or others",
	} {
		if got := Problem(counts[i]); got != want {
			t.Errorf("got  %s\nwant %s", got, want)
		}
	}
}

func TestProblem_ReasonOfANewerRelease(t *testing.T) {
	c := events.RefusalCount{Reason: "new", Count: 1200}
	if got := Problem(c); got != `1,200 commands refused, because of "new"` || Advice(c) == "" {
		t.Errorf("got %q and the advice %q", got, Advice(c))
	}
}

func TestReasons_AreInTheManual(t *testing.T) {
	page, err := os.ReadFile("../../docs/reference/applications.md")
	if err != nil {
		t.Fatal(err)
	}
	for reason := range explanations {
		if !strings.Contains(string(page), "`"+string(reason)+"`") {
			t.Errorf("%s is missing", reason)
		}
	}
}

func TestProblem_NamesAnApplicationsKeysAsItDoes(t *testing.T) {
	for key, want := range map[string]string{
		"redis-app-wiki/0/tags": `"tags"`,
		"redis-app-wiki/2/tags": `"tags" in database 2`,
		"redis-app-shop/0/tags": `"redis-app-shop/0/tags"`,
		"redis-db2/tags":        `"redis-db2/tags"`,
	} {
		got := Problem(events.RefusalCount{User: "wiki", Reason: string(CollectionFull), Key: key, Count: 1})
		if got != "wiki: 1 write refused, because "+want+" is full" {
			t.Errorf("got %q, want %s as the key", got, want)
		}
	}
}
