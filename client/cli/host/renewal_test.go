package host_test

import (
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"dht/client"
	"dht/client/cli/host"
	"dht/client/cli/host/hosttest"
	"dht/client/cli/internal/app"
	"dht/configs"
	"dht/configs/certs"
	"dht/configs/setup"
	"dht/events"
	"dht/nodes/nodetest/needs"
	"dht/nodes/settings"
	"dht/nodes/tcp/resp"
)

const day = 24 * time.Hour

// machine is a node with a config directory and a clock of its own.
type machine struct {
	*host.Node
	config *configs.Config
	self   configs.Node
	offset atomic.Int64 // of its clock
}

func (m *machine) now() time.Time { return time.Now().Add(time.Duration(m.offset.Load())) }

// machines is a cluster with TLS and users. Only a has the CA key.
type machines struct {
	t   *testing.T
	all map[string]*machine
	log *slog.Logger
}

// newMachines starts the listening nodes a, b and c, and the leaf phone.
func newMachines(t *testing.T) machines {
	t.Helper()
	text := setup.ClusterFile("home", 3, []setup.Host{{Node: "a", Address: "127.0.0.1"},
		{Node: "b", Address: "127.0.0.1"}, {Node: "c", Address: "127.0.0.1"}, {Node: "phone"}})
	freeAddr := func([]byte) []byte { return []byte(needs.Addr(t)) }
	text = regexp.MustCompile(`127\.0\.0\.1:\d+`).ReplaceAllFunc(text, freeAddr)
	home := filepath.Join(t.TempDir(), "home")
	c, err := setup.Create(home, text)
	if err != nil {
		t.Fatal(err)
	}
	ms := machines{t, map[string]*machine{}, needs.Logger(t)}
	for _, self := range c.Nodes {
		m := &machine{config: c, self: self}
		if self.Name != "a" {
			if m.config, err = configs.Load(setup.File(filepath.Join(home, "hosts", self.Name))); err != nil {
				t.Fatal(err)
			}
		}
		m.self.Data = t.TempDir()
		ms.all[self.Name] = m
	}
	t.Cleanup(func() { ms.stop("a", "b", "c", "phone") })
	ms.start("a", "b", "c", "phone")
	ms.waitReady("a", "b", "c", "phone")
	return ms
}

func (ms machines) start(names ...string) {
	ms.t.Helper()
	var wg sync.WaitGroup
	errs := make([]error, len(names))
	for i, name := range names {
		m := ms.all[name]
		wg.Go(func() {
			o := host.Options{Config: m.config, Node: m.self, Now: m.now, Logger: ms.log.With("self", name)}
			m.Node, errs[i] = host.Open(ms.t.Context(), host.PollingEvery(20*time.Millisecond, o))
		})
	}
	wg.Wait()
	if err := errors.Join(errs...); err != nil {
		ms.t.Fatal(err)
	}
}

func (ms machines) stop(names ...string) {
	var wg sync.WaitGroup
	for _, name := range names {
		if m := ms.all[name]; m.Node != nil {
			wg.Go(func() {
				hosttest.Close(ms.t, m.Node)
				m.Node = nil
			})
		}
	}
	wg.Wait()
}

// waitReady waits until the nodes are ready, and have working links to each other.
func (ms machines) waitReady(names ...string) {
	ms.t.Helper()
	for _, name := range names {
		needs.Eventually(ms.t, func() error {
			if err := ms.all[name].Ready(); err != nil {
				return fmt.Errorf("%s: %w", name, err)
			}
			if up, err := ms.up(name); err != nil || len(up) < len(names) {
				return fmt.Errorf("%s reaches %v over the bus: %v", name, up, err)
			}
			down := ms.all[name].Info().Down
			if slices.ContainsFunc(names, func(other string) bool { return slices.Contains(down, other) }) {
				return fmt.Errorf("%s reports %v as down", name, down)
			}
			return nil
		})
	}
}

// options are those of a command on a machine that connects to the NATS server of a node.
func (ms machines) options(on, to string) (o client.Options) {
	ms.t.Helper()
	m := ms.all[on]
	files, err := certs.OpenWith(certs.Options{Dir: m.config.TLSFolder(), Data: m.self.Data, Now: m.now})
	if err == nil {
		o.User, o.Password, err = configs.LoadLogin(m.config.LoginFile())
	}
	if err != nil {
		ms.t.Fatal(err)
	}
	o.TLS, o.Servers, o.Timeout = files.Client(), []string{ms.all[to].NATSAddr()}, needs.Patience
	return o
}

// up returns the nodes that answer on the NATS server of a node.
func (ms machines) up(name string) (up []string, err error) {
	o := ms.options(name, name)
	o.Timeout, o.Route = time.Second, client.RouteBroadcast
	c, err := client.Connect(o)
	if err != nil {
		return nil, err
	}
	defer c.Close()
	nodes, err := c.Status(ms.t.Context())
	for _, n := range nodes {
		if n.Up {
			up = append(up, n.Name)
		}
	}
	return up, err
}

// use writes and reads a key over new connections from one machine to each listening node.
func (ms machines) use(on string) {
	ms.t.Helper()
	for _, to := range []string{"a", "b", "c"} {
		c, err := client.ConnectTCP(ms.t.Context(), ms.all[to].TCPAddr().String(), ms.options(on, to))
		if err != nil {
			ms.t.Fatalf("connect from %s to %s on %v: %v", on, to, ms.all[on].now(), err)
		}
		_, errPut := c.Put(ms.t.Context(), []byte(to), []byte(on))
		_, errGet := c.Get(ms.t.Context(), []byte(to))
		if err := errors.Join(errPut, errGet, c.Close()); err != nil {
			ms.t.Fatalf("request from %s to %s on %v: %v", on, to, ms.all[on].now(), err)
		}
	}
}

// advance moves all clocks, and waits until the running nodes have more than a third of a certificate's life left.
func (ms machines) advance(d time.Duration) {
	ms.t.Helper()
	for _, m := range ms.all {
		m.offset.Add(int64(d))
	}
	for name, m := range ms.all {
		needs.Eventually(ms.t, func() error {
			if m.Node != nil && m.Info().CertificateEnds.Sub(m.now()) < 130*day {
				return fmt.Errorf("on %v the certificate of %s expires on %v", m.now(), name, m.Info().CertificateEnds)
			}
			return nil
		})
	}
}

func TestCertificates_ThreeYearsUntouched(t *testing.T) {
	ms := newSlowMachines(t)
	// Even root cannot write this certificate, as in a read-only directory.
	if err := os.Mkdir(filepath.Join(ms.all["b"].config.TLSFolder(), "b.pem.new"), 0o700); err != nil {
		t.Fatal(err)
	}
	for range 3*365/70 + 1 {
		ms.advance(70 * day)
		ms.use("phone")
	}
	// Open connections outlive their certificates, so make new ones.
	ms.stop("a", "b", "c", "phone")
	ms.start("b", "c", "phone")
	ms.waitReady("b", "c", "phone") // without the CA key: the renewed certificates were saved
	ms.start("a")
	ms.waitReady("a", "b", "c", "phone")
	ms.use("b")
}

func TestCertificates_ExpiredWhileOff(t *testing.T) {
	ms := newSlowMachines(t)
	ms.stop("c", "phone")
	ms.advance(300 * day)
	ms.advance(200 * day)
	c := ms.all["c"]
	expired, err := certs.OpenWith(certs.Options{Dir: c.config.TLSFolder(), Node: "c", Now: c.now})
	if err != nil {
		t.Fatal(err)
	}
	if reply, err := sendCommand(ms.all["a"].TCPAddr(), expired.Client(), "GET", "a"); err == nil {
		t.Errorf("an expired certificate gets %q", reply.Text)
	}
	if reply, err := sendCommand(ms.all["a"].TCPAddr(), expired.RenewalClient(), "GET", "a"); err == nil {
		t.Errorf("the renewal service answers a command with %q", reply.Text)
	}
	ms.start("c", "phone")
	ms.waitReady("a", "b", "c", "phone")
	ms.use("c")
}

// sendCommand sends one Redis command on a new connection.
func sendCommand(addr net.Addr, config *tls.Config, command, key string) (resp.Reply, error) {
	conn, err := tls.Dial("tcp", addr.String(), config)
	if err != nil {
		return resp.Reply{}, err
	}
	defer conn.Close()
	return resp.Once(conn, []byte(command), []byte(key))
}

func TestCertificates_BootIn1970(t *testing.T) {
	ms := newSlowMachines(t)
	ms.stop("c")
	ms.advance(300 * day) // the peers' certificates now start after every time that c knows
	ms.all["c"].offset.Store(int64(time.Until(time.Unix(0, 0))))
	ms.start("c")
	ms.waitReady("a", "b", "c", "phone")
	ms.use("c")
	needs.Eventually(ms.t, func() error { // by the signer's clock
		if end := ms.all["c"].Info().CertificateEnds; end.Sub(ms.all["a"].now()) < 390*day {
			return fmt.Errorf("the certificate of c expires on %v", end)
		}
		return nil
	})
}

func TestRevoke_ClosesConnections(t *testing.T) {
	ms := newSlowMachines(t)
	ms.use("a")
	stolen, err := certs.Open(ms.all["c"].config.TLSFolder(), "c")
	if err != nil {
		t.Fatal(err)
	}
	open, err := tls.Dial("tcp", ms.all["b"].TCPAddr().String(), stolen.Client())
	if err != nil {
		t.Fatal(err)
	}
	defer open.Close()
	if reply, err := resp.Once(open, []byte("GET"), []byte("a")); err != nil || string(reply.Text) != "a" {
		t.Fatalf("before the revocation: %q, %v", reply.Text, err)
	}
	admin, err := client.Connect(ms.options("a", "a"))
	if err != nil {
		t.Fatal(err)
	}
	defer admin.Close()
	for _, name := range []string{"phone", "c"} {
		if err := app.ChangeSettings(t.Context(), admin, func(s *settings.Store) error {
			return s.RevokeKey(name, s.Keys(name)[0])
		}); err != nil {
			t.Fatal(err)
		}
	}
	alone := func() error {
		if up, err := ms.up("a"); fmt.Sprint(up) != "[a b]" {
			return fmt.Errorf("a reaches %v: %v", up, err)
		}
		if up, err := ms.up("b"); fmt.Sprint(up) != "[a b]" {
			return fmt.Errorf("b reaches %v: %v", up, err)
		}
		return nil
	}
	needs.Eventually(ms.t, alone)
	if reply, err := resp.Once(open, []byte("GET"), []byte("a")); err == nil {
		t.Errorf("an open connection still gets %q", reply.Text)
	}
	ms.stop("a", "b")
	ms.start("a", "b")
	ms.advance(15 * time.Second) // they hold logins until they give up on the revoked nodes
	needs.Eventually(ms.t, alone)
	if reply, err := sendCommand(ms.all["b"].TCPAddr(), stolen.Client(), "GET", "a"); err == nil {
		t.Errorf("after a restart the key gets %q", reply.Text)
	}
	if ms.all["a"].Info().CAKey != events.CAKeyPresent || ms.all["b"].Info().CAKey != events.CAKeyAbsent {
		t.Error("CAKey should be present on a and absent on b")
	}
}
