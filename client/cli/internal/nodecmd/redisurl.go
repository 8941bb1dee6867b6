package nodecmd

import (
	"context"
	"net/url"
	"path/filepath"
	"slices"

	"dht/client/cli/internal/app"
	"dht/configs"
	"dht/nodes/redis/local"
)

// printRedisURL shows how a program logs in, preferably at the --redis address of this machine's node. It prints only
// to a terminal, to keep the password out of logs.
func printRedisURL(ctx context.Context, a *app.App, c *configs.Config, login *url.Userinfo) {
	if !a.Err.Live() {
		return
	}
	for _, n := range c.Nodes {
		if addr := c.Machine(n.Name).Redis; addr != "" {
			a.Notef("Redis URL on this machine: %s", localURL(local.Addr(addr), login))
			return
		}
	}
	for _, n := range slices.Concat(a.LocalNodes(ctx, c), c.Nodes) {
		addr := n.Reached().TCP
		if addr == "" {
			continue
		}
		if c.TLS == "" {
			a.Notef("Redis URL: %s", &url.URL{Scheme: "redis", User: login, Host: addr})
			return
		}
		a.Notef("Redis URL, with the CA in %s:\n  %s", filepath.Join(c.TLSFolder(), "ca.pem"),
			&url.URL{Scheme: "rediss", User: login, Host: addr})
		break
	}
	const usual = "127.0.0.1:6379"
	a.Notef("Without TLS, on a machine whose node runs with --redis %s:\n  %s", usual, localURL(usual, login))
}

func localURL(addr local.Addr, login *url.Userinfo) *url.URL {
	if addr.IsSocket() {
		return &url.URL{Scheme: "unix", User: login, Path: filepath.ToSlash(addr.String())}
	}
	return &url.URL{Scheme: "redis", User: login, Host: addr.String()}
}
