//go:build unix

package chaos_test

import (
	"cmp"
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"time"

	"dht/client"
	"dht/configs"
	"dht/configs/certs"
	"dht/events"
	"dht/nodes/tcp/resp"
)

// credentials are what a client needs for a cluster with TLS and users. The zero value suits a cluster without them.
type credentials struct {
	tls            *tls.Config
	user, password string
	site           *http.Client // nil for http.DefaultClient
}

// credentialsOf reads the credentials in the directory of a cluster file.
func credentialsOf(dir string) (k credentials, err error) {
	files, err := certs.Open(filepath.Join(dir, "tls"), "")
	if err != nil {
		return k, err
	}
	k.tls = files.Client()
	k.site = k.browser()
	k.user, k.password, err = configs.LoadLogin(filepath.Join(dir, "login"))
	return k, err
}

// addUser adds a user to a secured cluster. The first one also gets the cluster its certificates and its saved login.
func (c *cluster) addUser(user, role string) credentials {
	c.t.Helper()
	run := func(args ...string) string {
		out, errOut, err := c.dht(args...)
		if err != nil {
			c.t.Fatalf("dht %s: %v: %s", args, err, errOut)
		}
		return strings.TrimSpace(out)
	}

	if k := c.credentials; k.user != "" {
		k.user = user
		k.password = run("users", "add", user, "--role", role)
		return k
	}

	run("certs")
	login := user + " " + run("users", "add", user, "--role", role)
	if err := os.WriteFile(filepath.Join(c.dir, "login"), []byte(login), 0o600); err != nil {
		c.t.Fatal(err)
	}
	k, err := credentialsOf(c.dir)
	if err != nil {
		c.t.Fatal(err)
	}
	return k
}

// options returns the client options for this cluster.
func (k credentials) options() client.Options {
	return client.Options{Cluster: "chaos", TLS: k.tls, User: k.user, Password: k.password}
}

// browser returns an HTTP client with its own connections.
func (k credentials) browser() *http.Client {
	return &http.Client{Transport: &http.Transport{TLSClientConfig: k.tls.Clone()}, Timeout: requestTimeout}
}

// request returns an HTTP request to the node at addr.
func (k credentials) request(ctx context.Context, method, addr, path string, body io.Reader) (*http.Request, error) {
	scheme := "http://"
	if k.tls != nil {
		scheme = "https://"
	}
	r, err := http.NewRequestWithContext(ctx, method, scheme+addr+path, body)
	if err == nil && k.user != "" {
		r.SetBasicAuth(k.user, k.password)
	}
	return r, err
}

// isReady queries /readyz of the node at addr, and returns the body too.
func (k credentials) isReady(ctx context.Context, addr string) (ready bool, body []byte) {
	r, err := k.request(ctx, http.MethodGet, addr, "/readyz", nil)
	if err != nil {
		return false, nil
	}
	response, err := cmp.Or(k.site, http.DefaultClient).Do(r)
	if err != nil {
		return false, []byte(err.Error())
	}
	defer response.Body.Close()
	body, _ = io.ReadAll(response.Body)
	return response.StatusCode == http.StatusOK, body
}

// dial opens and authenticates a Redis connection.
func (k credentials) dial(addr string) (net.Conn, error) {
	conn, err := net.DialTimeout("tcp", addr, requestTimeout)
	if err != nil {
		return nil, err
	}
	_ = conn.SetDeadline(time.Now().Add(requestTimeout))
	if k.tls != nil {
		conn = tls.Client(conn, k.tls)
	}
	if k.user == "" {
		return conn, nil
	}
	answer, err := resp.Once(conn, []byte("AUTH"), []byte(k.user), []byte(k.password))
	if err == nil && answer.Kind == '-' {
		err = fmt.Errorf("%w: %s", events.ErrRefused, answer.Text)
	}
	if err != nil {
		_ = conn.Close()
		return nil, &net.OpError{Op: "dial", Err: err} // no request has been sent yet
	}
	return conn, nil
}
