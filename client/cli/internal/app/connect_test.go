package app

import (
	"bufio"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"dht/client"
	"dht/configs"
	"dht/configs/setup"
	"dht/events"
	"dht/events/util/dial"
)

func createCluster(t *testing.T) *configs.Config {
	t.Helper()
	text := setup.ClusterFile("home", 1, []setup.Host{{Node: "one", Address: "127.0.0.1"}})
	c, err := setup.Create(filepath.Join(t.TempDir(), "home"), text)
	if err != nil {
		t.Fatal(err)
	}
	return c
}

// sendsLogin reports whether g sends a password to a mock with the certificate of the node of signer. A nil signer
// means no TLS.
func sendsLogin(t *testing.T, g Flags, signer *configs.Config, overTCP bool) bool {
	t.Helper()
	var config *tls.Config
	if signer != nil {
		name := filepath.Join(signer.TLSFolder(), "one")
		pair, err := tls.LoadX509KeyPair(name+".pem", name+".key")
		if err != nil {
			t.Fatal(err)
		}
		config = &tls.Config{Certificates: []tls.Certificate{pair}}
	}
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}

	var sent atomic.Bool
	var serving sync.WaitGroup
	serving.Go(func() {
		for conn, err := l.Accept(); err == nil; conn, err = l.Accept() {
			if !overTCP {
				fmt.Fprintf(conn, "INFO {\"tls_required\":%t}\r\n", config != nil)
			}
			if config != nil {
				conn = tls.Server(conn, config)
			}
			r := bufio.NewReader(conn)
			_, _ = r.Peek(1)
			text, _ := r.Peek(r.Buffered())
			if strings.Contains(string(text), setup.FirstAdmin) {
				sent.Store(true)
			}
			conn.Close()
		}
	})

	g.setTimeout(time.Minute)
	if overTCP {
		g.TCP = l.Addr().String()
	} else {
		g.servers = []string{l.Addr().String()}
	}
	_, _ = g.Connect(t.Context())
	l.Close()
	serving.Wait()
	return sent.Load()
}

func TestConnect_DefaultLoginNeedsOwnCA(t *testing.T) {
	if testing.Short() {
		t.Skip("slow")
	}
	home, stranger := createCluster(t), createCluster(t)
	external := filepath.Join(filepath.Dir(home.File), "external.toml")
	const text = `name = "home"
tls = "tls"
users = "users.toml"
nats = ["nats://127.0.0.1:1"]
[[node]]
name = "one"
rule = "otherwise"
tcp = "127.0.0.1:2"
`
	if err := os.WriteFile(external, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	ca := filepath.Join(stranger.TLSFolder(), "ca.pem")
	t.Setenv("SSL_CERT_FILE", ca) // as if the system trusted it

	for _, natsCA := range []string{"", ca} {
		t.Setenv("NATS_CA", natsCA)
		for _, file := range []string{home.File, external} {
			for _, overTCP := range []bool{false, true} {
				for name, signer := range map[string]*configs.Config{"own": home, "another": stranger, "no": nil} {
					got := sendsLogin(t, Flags{ConfigFile: file, foundFile: file}, signer, overTCP)
					if got != (signer == home) {
						t.Errorf("%s CA, %s, TCP %t, NATS_CA=%s: login sent: %t", name, file, overTCP, natsCA, got)
					}
				}
			}
		}
	}
}

func TestClientOptions_DefaultLoginNeedsTLS(t *testing.T) {
	c := createCluster(t)
	c.TLS = ""
	g := Flags{ConfigFile: c.File, foundFile: c.File, servers: []string{"127.0.0.1:1"}}
	if o, err := g.ClientOptions(c); err != nil || o.Password != "" {
		t.Errorf("got the login of %q, %v; want none", o.User, err)
	}
}

// silenceDNS blocks every look-up until the test ends. It returns a channel that is closed at the first query.
func silenceDNS(t *testing.T) <-chan struct{} {
	asked := make(chan struct{})
	notify := sync.OnceFunc(func() { close(asked) })
	before := net.DefaultResolver
	net.DefaultResolver = &net.Resolver{PreferGo: true, Dial: func(context.Context, string, string) (net.Conn, error) {
		notify()
		<-t.Context().Done()
		return nil, net.ErrClosed
	}}
	t.Cleanup(func() { net.DefaultResolver = before })
	return asked
}

func TestConnect_StopsWaitingForDNS(t *testing.T) {
	silenceDNS(t)
	for _, g := range []Flags{{servers: []string{"nas.test:4222"}}, {TCP: "nas.test:7401"}} {
		ctx, cancel := context.WithTimeout(t.Context(), time.Millisecond)
		defer cancel()
		_, byContext := g.Connect(ctx)
		_, byPatience := g.Connect(dial.WithPatience(t.Context(), time.Millisecond))
		g.setTimeout(time.Millisecond)
		_, byTimeout := g.Connect(t.Context())

		if !errors.Is(byContext, context.DeadlineExceeded) {
			t.Errorf("got %v; want the error of the context", byContext)
		}
		for _, err := range []error{byPatience, byTimeout} {
			if !errors.Is(err, events.ErrUnreachable) || !strings.Contains(err.Error(), "no answer from DNS") {
				t.Errorf("got %v; want no answer from DNS", err)
			}
		}
	}
}

func TestSession_DoesNotWaitForAnotherDial(t *testing.T) {
	asked := silenceDNS(t)
	g := Flags{servers: []string{"nas.test:4222"}}
	g.Session = &Session{Flags: g}
	var greeting sync.WaitGroup
	t.Cleanup(greeting.Wait)
	greeting.Go(func() { _, _ = g.Client(t.Context()) })
	<-asked

	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if _, err := g.Client(ctx); !errors.Is(err, context.Canceled) {
		t.Errorf("got %v; want the error of the context", err)
	}
}

// A second attempt, with the example's settings, would double the timeout.
func TestDial_FrozenServerIsTriedOnce(t *testing.T) {
	frozen, err := net.Listen("tcp", "127.0.0.1:0") // the kernel completes connections, and nothing reads them
	if err != nil {
		t.Fatal(err)
	}
	defer frozen.Close()

	file := createCluster(t).File
	addr := frozen.Addr().String()
	for _, g := range []*Flags{{TCP: addr}, {servers: []string{addr}}} {
		g.ConfigFile = file
		g.foundFile = file
		g.setTimeout(100 * time.Millisecond)

		attempts := 0
		_, err := Dial(t.Context(), g, func(ctx context.Context, c *configs.Config, o client.Options) (*client.Client, error) {
			attempts++
			return g.connect(ctx, c, o)
		})
		if attempts != 1 || !errors.Is(err, events.ErrUnreachable) {
			t.Errorf("tcp=%q: %d attempts, and then %v; want 1 and no answer", g.TCP, attempts, err)
		}
	}
}

// nats.go returns the error of the last server that it tries. That must not hide the handshake that has failed.
func TestDial_ServerThatIsOffHidesNoHandshake(t *testing.T) {
	plain, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	var serving sync.WaitGroup
	defer serving.Wait()
	defer plain.Close()
	serving.Go(func() {
		for conn, err := plain.Accept(); err == nil; conn, err = plain.Accept() {
			fmt.Fprint(conn, "INFO {}\r\n")
			conn.Close()
		}
	})
	frozen, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer frozen.Close()

	c := createCluster(t)
	g := Flags{ConfigFile: c.File, foundFile: c.File, servers: []string{plain.Addr().String(), frozen.Addr().String()}}
	g.setTimeout(time.Minute)
	o, err := g.ClientOptions(c)
	if err == nil {
		_, err = g.connect(t.Context(), c, o)
	}
	if !failedHandshake(err) {
		t.Errorf("got %v; want a failed handshake", err)
	}
}

func TestClientOptions_LoginInURL(t *testing.T) {
	const url = "nats://bob:secret@pi:4222"
	t.Setenv(urlVariable, url)
	c := createCluster(t)
	external := *c
	external.NATS = []string{"nats://pi:4222"}

	for name, test := range map[string]struct {
		options      func(*configs.Config) (client.Options, error)
		config       *configs.Config
		user, server string
	}{
		"overrides the file": {(&Flags{}).ClientOptions, c, "bob", url},
		"yields to a prompt": {(&Flags{Login: &Login{"ada", "x"}}).ClientOptions, c, "ada", "nats://pi:4222"},
		"not with --tcp":     {(&Flags{TCP: "pi:7401"}).ClientOptions, c, setup.FirstAdmin, url},
		"external server":    {(&Flags{}).ClientOptions, &external, setup.FirstAdmin, url},
		"direct connection":  {(&Flags{}).DirectOptions, c, setup.FirstAdmin, c.Servers()[0]},
	} {
		o, err := test.options(test.config)
		if err != nil || o.User != test.user || o.Servers[0] != test.server {
			t.Errorf("%s: got %s at %v, %v; want %s at %s", name, o.User, o.Servers, err, test.user, test.server)
		}
	}
}
