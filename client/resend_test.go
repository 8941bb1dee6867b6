package client_test

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/nats-io/nats.go"

	"dht/client"
	"dht/events"
	"dht/nodes/placement"
)

// scripted is a transport with one node, linux, that gives the answer it was made with.
type scripted struct {
	sent   int
	answer events.Answer
	asked  int
}

func (s *scripted) Ask(_ context.Context, _ string, m client.Message, take func([]byte) bool) (int, error) {
	if m.Op == events.OpInfo {
		message, err := infoOfLinux()
		take(message)
		return 1, err
	}
	s.asked++
	take(events.AppendAnswers(nil, s.answer))
	return s.sent, nil
}

// infoOfLinux is what linux says that is a cluster alone.
func infoOfLinux() ([]byte, error) {
	law := events.Cluster{Name: "one", Epoch: 1, Copies: 1, Nodes: []events.Member{{Name: "linux", Rule: "otherwise"}}}
	m, err := placement.New(law)
	if err != nil {
		return nil, err
	}
	return events.EncodeInfo(events.Info{Node: "linux", Map: m.ID(), Time: time.Now().UnixMilli(), Cluster: law})
}

func (s *scripted) MaxMessage() int { return 1 << 20 }
func (s *scripted) Close() error    { return nil }

// TestClient_AsksAgainWhenItHasMoved: a server that stops may take with it what was asked, or
// the answer. So the client asks once more as soon as it has found another one.
func TestClient_AsksAgainWhenItHasMoved(t *testing.T) {
	b := standalone(t)
	connect := func() *nats.Conn {
		conn, err := nats.Connect(b.URL())
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(conn.Close)
		return conn
	}
	linux, conn := connect(), connect()
	info, err := infoOfLinux()
	if err != nil {
		t.Fatal(err)
	}
	asked := 0
	found := events.AppendAnswers(nil, events.Answer{Node: "linux", Status: events.StatusFound, Owner: 1})
	introduce := func(m *nats.Msg) error { return m.Respond(info) }
	for subject, answer := range map[string]func(*nats.Msg) error{
		"dht.info":            introduce,
		"dht.node.linux.info": introduce,
		"dht.get": func(m *nats.Msg) error {
			if asked++; asked == 1 {
				return conn.ForceReconnect()
			}
			return m.Respond(found)
		},
	} {
		if _, err := linux.Subscribe(subject, func(m *nats.Msg) {
			if err := answer(m); err != nil {
				t.Error(err)
			}
		}); err != nil {
			t.Fatal(err)
		}
	}
	if err := linux.Flush(); err != nil {
		t.Fatal(err)
	}
	cl, err := client.Connect(client.Options{Conn: conn, Timeout: never})
	if err != nil {
		t.Fatal(err)
	}
	defer cl.Close()
	if _, err := cl.Get(watchdog(t), []byte("k")); err != nil || asked != 2 {
		t.Errorf("%v after %d questions", err, asked)
	}
}

// TestClient_ResentWriteIsNotStampedAnew: a put that was sent twice may have been
// applied the first time. Stamped anew it would undo what came in between.
func TestClient_ResentWriteIsNotStampedAnew(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		refusals := map[string]events.Answer{
			"superseded":  {Node: "linux", Status: events.StatusSuperseded, Owner: 1, Version: events.NewClock(time.Now).Next()},
			"clock ahead": {Node: "linux", Status: events.StatusError, Owner: 1, Code: events.ErrClockAhead, Time: time.Now().UnixMilli()},
			"busy":        {Node: "linux", Status: events.StatusBusy, Owner: 1, Code: events.ErrBusy},
			"late":        {Node: "linux", Status: events.StatusError, Owner: 1, Code: events.ErrLate, Time: time.Now().UnixMilli()},
		}
		for name, refusal := range refusals {
			s := &scripted{sent: 2, answer: refusal}
			cl := opened(t, s, client.Options{})
			if _, err := cl.Put(t.Context(), []byte("k"), nil); !errors.Is(err, events.ErrUnknown) || s.asked != 1 {
				t.Errorf("%s: %v after %d requests, want unknown after one", name, err, s.asked)
			}
			s = &scripted{sent: 2, answer: refusal}
			if _, err := opened(t, s, client.Options{}).Get(t.Context(), []byte("k")); errors.Is(err, events.ErrUnknown) {
				t.Errorf("%s: a get is %v", name, err)
			}
		}
	})
}

// interrupted is a transport that loses its server after a delete.
type interrupted struct{ scripted }

func (c *interrupted) Ask(ctx context.Context, to string, m client.Message, take func([]byte) bool) (int, error) {
	if m.Op == events.OpGet {
		return 0, events.ErrUnreachable
	}
	return c.scripted.Ask(ctx, to, m, take)
}

// TestClient_DeletedAndCutOff: that another node could not be asked any more does not say that nothing
// was done.
func TestClient_DeletedAndCutOff(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := &interrupted{scripted{sent: 1, answer: events.Answer{Node: "linux", Status: events.StatusAbsent, Owner: 1,
			AlsoAsk: []string{"mac"}}}}
		if _, err := opened(t, c, client.Options{}).Delete(t.Context(), []byte("k")); !errors.Is(err, events.ErrUnknown) {
			t.Errorf("%v, want unknown", err)
		}
	})
}

// twoOwners leads to three nodes, of which two own the key "k", each by itself. It gives one round of
// answers to each attempt.
type twoOwners struct {
	oneSilent
	rounds [][]events.Answer
}

func (o *twoOwners) Ask(ctx context.Context, to string, m client.Message, take func([]byte) bool) (int, error) {
	if m.Op == events.OpInfo {
		return o.oneSilent.Ask(ctx, to, m, take)
	}
	round := o.rounds[0]
	o.rounds = o.rounds[1:]
	for _, a := range round {
		take(events.AppendAnswers(nil, a))
	}
	return 1, nil
}

// TestClient_PartlyDone: what one owner has done in an earlier attempt nobody calls undone, whatever all of
// them say in the end.
func TestClient_PartlyDone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		law := example(1, events.EveryMatch)
		law.Nodes[0].Rule, law.Nodes[1].Rule = `prefix "k"`, `prefix "k"`
		m, err := placement.New(law)
		if err != nil {
			t.Fatal(err)
		}
		busy := []events.Answer{{Node: "linux", Status: events.StatusBusy}, {Node: "mac", Status: events.StatusBusy}}
		later := events.NewClock(time.Now).Next()
		for _, tt := range []struct {
			rounds [][]events.Answer
			want   error
		}{
			{[][]events.Answer{busy}, events.ErrBusy},
			{[][]events.Answer{{{Node: "linux", Status: events.StatusStored},
				{Node: "mac", Status: events.StatusSuperseded, Version: later}}, busy}, events.ErrUnknown},
		} {
			o := &twoOwners{oneSilent: oneSilent{law: m}, rounds: tt.rounds}
			_, err := opened(t, o, client.Options{}).Put(t.Context(), []byte("k"), nil)
			if !errors.Is(err, tt.want) || len(o.rounds) > 0 {
				t.Errorf("%v, want %v; %d rounds are left", err, tt.want, len(o.rounds))
			}
		}
	})
}

// A coordinator does nothing twice: what it leaves without an answer is sent again, and said
// to be, also what depends on what stands.
func TestClient_CoordinatorIsAskedAgain(t *testing.T) {
	if testing.Short() {
		t.Skip("takes long")
	}
	t.Parallel()
	c := newClusterOn(t, example(1, 3), standalone(t).URL())
	observer := c.connect()
	heard, err := observer.SubscribeSync("dht.update")
	if err := errors.Join(err, observer.Flush()); err != nil {
		t.Fatal(err)
	}
	cl := c.client(func(o *client.Options) { o.Timeout, o.Route = time.Second, client.RouteBroadcast })
	key := []byte(c.keyOf("mac", 1))
	c.until(func() bool { // on a busy machine a new client may pass over mac
		_, r, err := cl.Add(t.Context(), key, 1)
		if err != nil {
			t.Fatal(err)
		}
		return r.Node == "mac"
	}, "mac does not coordinate its key")
	c.silence(observer, "mac", func() error {
		_, _, err := cl.Add(t.Context(), key, 1)
		return err
	})
	for again := []bool{false, false, true}; len(again) > 0; {
		m, err := heard.NextMsg(time.Minute)
		if err != nil {
			t.Fatalf("%d more should be sent: %v", len(again), err)
		}
		reqs, err := events.DecodeRequestsOf(events.OpUpdate, m.Data)
		if err != nil {
			t.Fatal(err)
		}
		if reqs[0].To != "mac" { // while it was held for down
			continue
		}
		if (reqs[0].Sent != 0) != again[0] {
			t.Errorf("with %d to come it is %s", len(again), m.Data)
		}
		again = again[1:]
	}
}
