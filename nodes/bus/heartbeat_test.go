package bus_test

import (
	"slices"
	"testing"
	"time"

	natsserver "github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"

	"dht/events"
	"dht/events/presence"
	"dht/nodes"
	"dht/nodes/bus"
	"dht/nodes/nodetest"
	"dht/nodes/nodetest/needs"
	"dht/nodes/placement"
	"dht/nodes/store/storetest"
)

// inProcess starts a NATS server without sockets, which can run in virtual time.
func inProcess(t *testing.T) (dial func() *nats.Conn, stop func()) {
	t.Helper()
	s, err := natsserver.NewServer(&natsserver.Options{DontListen: true, NoSigs: true, NoSystemAccount: true})
	if err != nil {
		t.Fatal(err)
	}
	s.Start()
	t.Cleanup(s.Shutdown)
	return func() *nats.Conn {
		conn, err := nats.Connect("", nats.InProcessServer(s))
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(conn.Close)
		return conn
	}, s.Shutdown
}

// pair is two nodes of three, the third of which is never there.
func pair(t *testing.T, dial func() *nats.Conn) (conn *nats.Conn, linux, mac *nodes.Node, stopMac func()) {
	t.Helper()
	law, err := placement.New(events.Cluster{Name: "three", Epoch: 1, Copies: 1, Nodes: []events.Member{
		{Name: "linux", Rule: `prefix "l"`}, {Name: "mac", Rule: `prefix "m"`}, {Name: "android", Rule: "otherwise"}}})
	if err != nil {
		t.Fatal(err)
	}
	start := func(name string) (*nodes.Node, func()) {
		server, node := newServer(t, dial(), law, name)
		if err := server.Serve(t.Context()); err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { server.Close() })
		return node, func() { server.Close() }
	}
	linux, _ = start("linux")
	mac, stopMac = start("mac")
	return dial(), linux, mac, stopMac
}

// A node says each second that it is up, and that it is going when it does; who never
// speaks is down after a while.
func TestServer_SaysThatItIsUp(t *testing.T) {
	needs.VirtualTime(t, func(t *testing.T) {
		dial, _ := inProcess(t)
		conn, linux, mac, stopMac := pair(t, dial)
		heard := make(chan events.Beat, 100)
		if _, err := conn.Subscribe("dht.beat.mac", func(m *nats.Msg) {
			b, err := events.DecodeBeat(m.Data)
			if err != nil {
				t.Error(err)
			}
			heard <- b
		}); err != nil {
			t.Fatal(err)
		}
		if err := conn.Flush(); err != nil {
			t.Fatal(err)
		}
		want := events.Beat{Node: "mac", Run: mac.Info().ID, Map: mac.Map().ID(), Clean: true,
			Origin: mac.Store.Origin().ID}
		for range 2 {
			got := await(t, "a beat", heard)
			if off := time.Since(time.UnixMilli(got.Time)); off.Abs() > time.Minute {
				t.Errorf("its clock shows %d", got.Time)
			}
			if off := time.Since(time.UnixMilli(got.Date)); off.Abs() > time.Minute {
				t.Errorf("its expiry clock shows %d", got.Date)
			}
			if age := mac.Cutoffs.Now() - got.Clock; age < 0 || age > 60_000 {
				t.Errorf("its cutoff clock shows %d", got.Clock)
			}
			if got.Time, got.Date, got.Clock = 0, 0, 0; got != want {
				t.Errorf("it says %+v, want %+v", got, want)
			}
		}
		down := func(names ...string) func() bool {
			return func() bool { return slices.Equal(linux.Info().Down, names) }
		}
		needs.Until(t, "android, which is not there, counts as up", down("android"))
		if !linux.Members().Up("mac", time.Now()) {
			t.Error("mac is held for down")
		}
		stopMac()
		stopped := time.Now()
		needs.Until(t, "mac is gone, and counts as up", down("mac", "android"))
		if took := time.Since(stopped); took > presence.UpFor(0)-events.BeatEvery {
			t.Errorf("that mac goes was only noticed after %v", took)
		}
		for last := await(t, "a beat", heard); !last.Going; last = await(t, "the last beat", heard) {
		}
	})
}

// TestServer_BeatsWithTheClock: where it always is a moment before the next second a node beats without
// end, and not each second since its start. So nodes beat together, and wake once for all of them.
func TestServer_BeatsWithTheClock(t *testing.T) {
	needs.VirtualTime(t, func(t *testing.T) {
		dial, _ := inProcess(t)
		m := onlyLinux(t)
		beats := make(chan *nats.Msg, 100)
		conn := dial()
		if _, err := conn.ChanSubscribe("dht.beat.linux", beats); err != nil {
			t.Fatal(err)
		}
		if err := conn.Flush(); err != nil {
			t.Fatal(err)
		}
		before := time.Now().Truncate(time.Second).Add(events.BeatEvery * 4 / 5)
		server, _ := newServerAt(t, func() time.Time { return before }, dial(), m, "linux")
		begin(t, server)
		begun := time.Now()
		const many = 5
		for range many {
			await(t, "a beat", beats)
		}
		if took := time.Since(begun); took > (many-1)*events.BeatEvery*9/10 {
			t.Errorf("%d beats took %v", many, took)
		}
	})
}

// Anybody can say that a node is going: it is up again by its next beat, and from then on
// nobody is believed who says so of that run.
func TestServer_HearsayTakesNobodyDown(t *testing.T) {
	if testing.Short() {
		t.Skip("takes long")
	}
	t.Parallel()
	server := openBroker(t)
	conn, linux, mac, _ := pair(t, func() *nats.Conn { return connect(t, server) })
	b := mac.Heartbeat()
	b.Going = true
	up := func() bool { return linux.Members().Up("mac", time.Now()) }
	forge := func(check func()) {
		for end := time.Now().Add(events.BeatEvery); time.Now().Before(end); check() {
			if err := conn.Publish("dht.beat.mac", b.Message()); err != nil {
				t.Fatal(err)
			}
			if err := conn.Flush(); err != nil {
				t.Fatal(err)
			}
		}
	}
	forge(func() {})
	needs.Until(t, "mac stays down", up)
	forge(func() {
		if !up() {
			t.Fatal("mac is down again")
		}
	})
}

// TestServer_Rests: a node that beats seldom hears no beats. It knows who is up all the same, and hears of a newer map
// long before it asks again.
func TestServer_Rests(t *testing.T) {
	needs.VirtualTime(t, func(t *testing.T) {
		dial, _ := inProcess(t)
		c := nodetest.Three(1, 1)
		older, clock := mapOf(t, c), events.NewClock(time.Now)
		mac, awake := newServer(t, dial(), older, "mac")
		memory := storetest.NewMemory(time.Now)
		t.Cleanup(func() { memory.Close() })
		p := bus.NewPublisher(c.Name, "android", clock)
		resting, err := nodes.New(nodes.Options{Map: older, Name: "android", Store: memory, Clock: clock, Notify: p.Notify,
			BeatInterval: events.LeafInterval})
		if err != nil {
			t.Fatal(err)
		}
		android := serverOf(needs.Logger(t), dial(), resting, p)
		t.Cleanup(func() { android.Close() })
		begin(t, mac, android)
		const asked = 4700 * time.Millisecond // several times; the next one is two seconds later
		<-time.After(asked)
		if !resting.Members().Up("mac", time.Now()) || !awake.Members().Up("android", time.Now().Add(events.BeatEvery)) {
			t.Error("one of the two is held for down")
		}
		c.Epoch = 2
		begun := time.Now()
		if err := awake.AdoptMap(mapOf(t, c), nil); err != nil {
			t.Fatal(err)
		}
		needs.Until(t, "it does not follow the newer map", func() bool { return resting.Map().Epoch() == 2 })
		if took := time.Since(begun); took > 2*events.BeatEvery {
			t.Errorf("it follows after %v", took)
		}
	})
}
