package host_test

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"dht/client"
	"dht/client/monitor/web"
	"dht/events"
	"dht/nodes/access"
	"dht/nodes/nodetest/needs"
)

func (l securedNode) optionsOf(user string) client.Options {
	return client.Options{Servers: []string{l.NATSAddr()}, TLS: l.tls, User: user, Password: "secret",
		Timeout: needs.Patience}
}

func (l securedNode) request(t *testing.T, user, method, path, action string, reply any) {
	t.Helper()
	r, err := http.NewRequestWithContext(t.Context(), method, strings.TrimSuffix(l.PageURL(), "/")+path, nil)
	if err != nil {
		t.Fatal(err)
	}
	r.SetBasicAuth(user, "secret")
	r.Header.Set("X-Dht-Action", action)
	r.Close = true

	response, err := (&http.Transport{TLSClientConfig: l.tls}).RoundTrip(r)
	if err != nil {
		t.Fatal(err)
	}
	defer response.Body.Close()
	if err := json.NewDecoder(response.Body).Decode(reply); err != nil || response.StatusCode != http.StatusOK {
		t.Fatalf("%s %s: %s, %v", method, path, response.Status, err)
	}
}

// wantAuthor matches the login and the operation of a key's newest revision, as the web UI shows them.
func (l securedNode) wantAuthor(t *testing.T, key, pattern string) {
	t.Helper()
	var h web.KeyHistory
	l.request(t, "admin", "GET", "/v1/history/"+key, "", &h)
	if len(h.Revisions) == 0 {
		t.Fatalf("%s has no history", key)
	}
	got := h.Revisions[0].Login + ", " + h.Revisions[0].Operation
	if !regexp.MustCompile("^" + pattern + "$").MatchString(got) {
		t.Errorf("%s was written by %q, want %q", key, got, pattern)
	}
}

// A login is checked where the node knows the sender, and nothing that a client sends makes another one look so.
func TestAuthors_Logins(t *testing.T) {
	if testing.Short() {
		t.Skip("slow")
	}
	t.Parallel()
	l := newSecured(t)
	needs.Until(t, "history has not begun", func() bool { return l.Info().History.Since != 0 })
	claim := func(key string) events.Request {
		return events.Request{Key: []byte(key), Value: []byte("v"), Author: "job:1@admin"}
	}
	encode := func(r events.Request) []byte { return events.AppendRequests(nil, r) }
	step := func(key string) []byte {
		set := claim(key)
		set.Update = events.UpdateSet
		return encode(events.Request{Key: set.Key, Update: events.UpdateStep, Value: encode(set), Author: events.Relayed})
	}

	t.Run("TCP", func(t *testing.T) {
		send, closeConn := l.dialTCP(t, "writer")
		defer closeConn()
		send("SET", "set", "v")
		l.wantAuthor(t, "set", `writer, Redis connection \w{4}`)
		send("MSET", "mset1", "v", "mset2", "v")
		l.wantAuthor(t, "mset2", `writer, Redis connection \w{4}`)
		send("DHT", "NODE", "linux", "put", string(encode(claim("node"))))
		l.wantAuthor(t, "node", "writer, job")
		send("DHT", "NODE", "linux", "update", string(step("step")))
		l.wantAuthor(t, "step", `admin \(unchecked\), job`)
	})

	t.Run("bus", func(t *testing.T) {
		for i, tt := range []struct{ user, subject, want string }{
			{"writer", "dht.put", `admin \(unchecked\), job`},
			{"writer", "dht.node.linux.put", `admin \(unchecked\), job`},
			{"writer", "dht.any.put", `admin \(unchecked\), job`},
			{"writer", "dht.update", `admin \(unchecked\), job`},
			{"alice", "dht.user.alice.put", "alice, job"},
			{"alice", "dht.user.alice.any.put", "alice, job"},
		} {
			o := l.optionsOf(tt.user)
			o.NATS = []nats.Option{nats.CustomInboxPrefix(access.Inbox(tt.user))}
			conn, err := client.Dial(o)
			if err != nil {
				t.Fatal(err)
			}
			defer conn.Close()

			key := fmt.Sprint("alice/", i)
			message := encode(claim(key))
			if tt.subject == "dht.update" {
				message = step(key)
			}
			if _, err := conn.Request(tt.subject, message, time.Minute); err != nil {
				t.Fatalf("%s: %v", tt.subject, err)
			}
			l.wantAuthor(t, key, tt.want)
		}
	})

	t.Run("Go client", func(t *testing.T) {
		put := func(ctx context.Context, c *client.Client, key string, err error) {
			if err == nil {
				_, err = c.Put(client.WithOperation(ctx, "migration"), []byte(key), nil)
			}
			if err != nil {
				t.Fatal(err)
			}
		}
		o := l.optionsOf("writer")
		c, err := client.ConnectTCP(t.Context(), l.TCPAddr().String(), o)
		put(t.Context(), c, "direct", err)
		c.Close()
		l.wantAuthor(t, "direct", "writer, migration")

		c, err = client.Connect(o) // its first write waits for a TCP connection
		put(t.Context(), c, "first", err)
		c.Close()
		l.wantAuthor(t, "first", "writer, migration")

		o.Route = client.RouteBroadcast
		c, err = client.Connect(o)
		put(t.Context(), c, "broadcast", err)
		c.Close()
		l.wantAuthor(t, "broadcast", `writer \(unchecked\), migration`)

		o.Relays = func() bool { return true }
		if c, err = client.Connect(o); err != nil {
			t.Fatal(err)
		}
		defer c.Close()
		if _, err := c.Put(t.Context(), []byte("relayed"), nil); events.CodeOf(err) != events.ErrRefused {
			t.Errorf("a write on the nodes' subjects: got %v, want it refused", err)
		}

		own, err := l.Connect(t.Context())
		put(t.Context(), own, "embedded", err)
		l.wantAuthor(t, "embedded", ", migration")
	})

	t.Run("HTTP", func(t *testing.T) {
		l.request(t, "writer", "PUT", "/v1/keys/http", "", new(any))
		l.wantAuthor(t, "http", "writer, ")
		l.request(t, "admin", "PUT", "/v1/keys/http", "edit", new(any))
		l.wantAuthor(t, "http", "admin, web UI edit")
		l.request(t, "writer", "DELETE", "/v1/keys/http", "delete", new(any))
		l.wantAuthor(t, "http", "writer, web UI delete")
	})

	t.Run("flush", func(t *testing.T) {
		send, closeConn := l.dialTCP(t, "admin")
		defer closeConn()
		for _, command := range []string{"FLUSHDB", "FLUSHALL"} {
			send("SET", "flushed", "v")
			l.wantAuthor(t, "flushed", `admin, Redis connection \w{4}`)
			send(command)
			l.wantAuthor(t, "flushed", "admin, "+command)
		}
	})
}
