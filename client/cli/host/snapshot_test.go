package host_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"maps"
	"strings"
	"testing"

	"dht/client"
	"dht/client/internal/moment"
	"dht/events"
	"dht/nodes/nodetest/needs"
)

// A login that may not read history gets the keys of one moment, and only its own.
func TestSnapshot_WithoutAnAdmin(t *testing.T) {
	needs.Time(t)
	t.Parallel()
	l := newSecured(t)
	admin := l.connect(t, "admin")
	commit := func(entries ...client.Entry) {
		t.Helper()
		if err := admin.Commit(t.Context(), entries...); err != nil {
			t.Fatal(err)
		}
	}
	put := func(key, value string) client.Entry { return client.PutEntry([]byte(key), []byte(value)) }

	// These make a snapshot yield its first item long before it has read its last. Each past value takes several replies.
	long := strings.Repeat("v", 400_000)
	own := map[string]string{}
	for i := range 40 {
		own[fmt.Sprintf("alice/%02d", i)] = long
	}
	all := maps.Clone(own)
	all["bob/k"] = "old"

	aliceOverTCP, err := client.ConnectTCP(t.Context(), l.TCPAddr().String(), l.optionsOf("alice"))
	if err != nil {
		t.Fatal(err)
	}
	defer aliceOverTCP.Close()

	for _, tt := range []struct {
		name string
		c    *client.Client
		want map[string]string
	}{
		{"a reader", l.connect(t, "reader"), all},
		{"a limited login", l.connect(t, "alice"), own},
		{"over TCP", aliceOverTCP, own},
	} {
		for key, value := range all {
			commit(put(key, value))
		}
		commit(client.DeleteEntry([]byte("alice/new")))

		got := map[string]string{}
		for item, err := range tt.c.Snapshot(t.Context(), nil, func(err error) { t.Errorf("%s: %v", tt.name, err) }) {
			if err != nil {
				t.Fatal(err)
			}
			got[string(item.Key)] += string(item.Value) // a repeated key shows as a wrong value
			if len(got) == 1 {
				commit(put(string(item.Key), "new"), put("alice/38", "new"), client.DeleteEntry([]byte("alice/39")),
					put("alice/new", "new"), put("bob/k", "new"))
			}
		}
		if !maps.Equal(got, tt.want) {
			t.Errorf("%s: got %.5q, want %d keys with their old values", tt.name, got, len(tt.want))
		}
	}
}

// A node confines its jobs to the keys that their client may list, and to the time since that began.
func TestSnapshot_JobsOfALimitedLogin(t *testing.T) {
	needs.Time(t)
	t.Parallel()
	l := newSecured(t)
	subject := events.NewSubjects(l.config.Prefix).Of("alice").Node("linux", events.OpKeys)
	conn := l.logInToNATS(t, "alice")
	historyOf := func(prefix string) moment.History {
		send := func(ctx context.Context, body []byte) ([]byte, error) {
			r := events.Request{Prefix: []byte(prefix), Snapshot: true, After: body}
			reply, err := conn.RequestWithContext(ctx, subject, events.AppendRequests(nil, r))
			if err != nil {
				return nil, err
			}
			answers, err := events.DecodeAnswers(reply.Data)
			if err != nil {
				return nil, err
			}
			return answers[0].Value, answers[0].Err()
		}
		return &moment.Remote{Nodes: []moment.Send{send}, MaxBytes: 1 << 16}
	}

	if _, err := historyOf("bob/").Begin(t.Context()); !errors.Is(err, events.ErrRefused) {
		t.Errorf("the history of another user's keys: got %v, want ErrRefused", err)
	}

	h := historyOf("")
	begun, err := h.Begin(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	err = l.connect(t, "admin").Commit(t.Context(),
		client.PutEntry([]byte("alice/k"), []byte("own")), client.PutEntry([]byte("bob/k"), []byte("secret")))
	if err != nil {
		t.Fatal(err)
	}

	var got []string
	now, err := h.Touched(t.Context(), begun, func(key []byte) { got = append(got, string(key)) })
	if err != nil {
		t.Fatal(err)
	}
	for _, keys := range []string{"", "alice/k", "alice/k bob/k"} {
		for r, err := range h.Past(t.Context(), now, bytes.Fields([]byte(keys))) {
			got = append(got, fmt.Sprintf("%s=%s %v", r.Key, r.Value, errors.Is(err, events.ErrRefused)))
		}
	}
	if want := "[alice/k alice/k=own false = true]"; fmt.Sprint(got) != want {
		t.Errorf("the jobs yield %v, want %s", got, want)
	}
}
