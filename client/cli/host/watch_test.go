package host_test

import (
	"context"
	"errors"
	"slices"
	"testing"
	"time"

	"dht/client"
	"dht/client/cli/host/hosttest"
	"dht/configs"
	"dht/events"
	"dht/nodes/access"
	"dht/nodes/nodetest/needs"
)

// TestAccess_WatchEndsWhenPermissionIsLost changes a user while it watches. The watch must end with a refusal, and
// deliver
// nothing that was written afterwards.
func TestAccess_WatchEndsWhenPermissionIsLost(t *testing.T) {
	if testing.Short() {
		t.Skip("slow")
	}
	t.Parallel()
	for what, change := range map[string]func(*access.Account){
		"removed":      func(a *access.Account) { a.Name = "somebody-else" },
		"new password": func(a *access.Account) { _, a.Hash, _ = access.NewPassword() },
		"no values":    func(a *access.Account) { a.Role = access.Monitor },
		"other keys":   func(a *access.Account) { a.Keys = []string{"other/"} },
	} {
		t.Run(what, func(t *testing.T) {
			t.Parallel()
			l := newSecured(t)
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			changes, err := l.connect(t, "reader").WatchWith(ctx, client.WatchOptions{Prefix: []byte("k"), Values: 10})
			if err != nil {
				t.Fatal(err)
			}
			users, err := configs.LoadUsers(l.config.UsersFile())
			if err != nil {
				t.Fatal(err)
			}
			change(&users[slices.IndexFunc(users, func(a access.Account) bool { return a.Name == "reader" })])
			if err := configs.SaveUsers(l.config.UsersFile(), users); err != nil {
				t.Fatal(err)
			}
			l.Reload()
			if _, err := l.connect(t, "writer").Put(ctx, []byte("k"), []byte("secret")); err != nil {
				t.Fatal(err)
			}
			var last error
			for change, err := range changes {
				if last = err; change.Value != nil {
					t.Errorf("the watch still delivers %q", change.Value)
				}
			}
			if !errors.Is(last, events.ErrPermission) {
				t.Errorf("the watch ended with %v, want a permission error", last)
			}
		})
	}
}

// A monitor may not list keys, so it subscribes in another way. A limited user gets only its own keys.
func TestAccess_WatchByRole(t *testing.T) {
	t.Parallel()
	l := newSecured(t)
	writer := l.connect(t, "writer")
	for user, want := range map[string]string{"monitor": "bob/k", "alice": "alice/k"} {
		changes, err := l.connect(t, user).Watch(t.Context(), nil)
		if err != nil {
			t.Fatal(err)
		}
		for _, key := range []string{"bob/k", "alice/k"} {
			if _, err := writer.Put(t.Context(), []byte(key), nil); err != nil {
				t.Fatal(err)
			}
		}
		for change, err := range hosttest.SkipDoubts(changes) {
			if err != nil || string(change.Key) != want {
				t.Errorf("the first change for %s is %q, %v", user, change.Key, err)
			}
			break
		}
	}
}

func (l securedNode) connect(t *testing.T, user string) *client.Client {
	t.Helper()
	c, err := client.Connect(l.optionsOf(user))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.Close() })
	return c
}

// On every route, a missing permission is not mistaken for a failed condition.
func TestAccess_TellsRefusalsApart(t *testing.T) {
	if testing.Short() {
		t.Skip("slow")
	}
	t.Parallel()
	l := newSecured(t)
	if _, err := l.connect(t, "alice").Put(t.Context(), []byte("alice/k"), nil); err != nil {
		t.Fatal(err)
	}
	for _, tt := range []struct {
		user, key string
		want      events.Refusal
	}{
		{"alice", "alice/k", events.ErrConditionFailed},
		{"alice", "bob/k", events.ErrPermission},
		{"reader", "alice/k", events.ErrPermission},
	} {
		overTCP, err := client.ConnectTCP(t.Context(), l.TCPAddr().String(),
			client.Options{TLS: l.tls, User: tt.user, Password: "secret", Timeout: needs.Patience})
		if err != nil {
			t.Fatal(err)
		}
		direct := l.connect(t, tt.user)
		broadcast := direct.Share(client.Options{Route: client.RouteBroadcast, Timeout: needs.Patience})
		for i, c := range []*client.Client{overTCP, broadcast, direct} {
			_, err := c.Create(t.Context(), []byte(tt.key), nil)
			if !errors.Is(err, tt.want) || !errors.Is(err, events.ErrRefused) || events.CodeOf(err) != events.ErrRefused {
				t.Errorf("%s creates %s on route %d: %v, want the reason %s", tt.user, tt.key, i, err, string(tt.want))
			}
			c.Close()
		}
	}
}
