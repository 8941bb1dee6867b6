package clustercmd

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"dht/client"
	"dht/client/cli/internal/app"
	"dht/configs"
	"dht/configs/certs/renewal"
	"dht/events"
	"dht/events/util/sleep"
	"dht/nodes/settings"
)

// A node's key lets its machine read and write all keys, whether or not the node is in the map. So dht drain and dht
// replace revoke it once the keys have moved. dht apply only names dht revoke: an outdated file may lack a node by
// mistake, and a revocation cannot be undone.

// registerKeepAccess registers the flag of a command that ends with a revocation.
func (o *changeOptions) registerKeepAccess(cmd *cobra.Command) {
	o.namesRemoved = true
	cmd.Flags().BoolVar(&o.keepAccess, "keep-access", false, "do not revoke the key and login of the removed machine")
}

// revokes reports whether the command ends with the revocation of the nodes that it removes.
func (o *changeOptions) revokes(nodes []client.NodeStatus) bool {
	return o.namesRemoved && !o.keepAccess && haveKeys(nodes)
}

// haveKeys reports whether the nodes have private keys, as they do in a cluster with TLS.
func haveKeys(nodes []client.NodeStatus) bool {
	return slices.ContainsFunc(nodes, func(n client.NodeStatus) bool { return n.Info.CAKey != "" })
}

func isRevoked(nodes []client.NodeStatus, name string) bool {
	return slices.ContainsFunc(nodes, func(n client.NodeStatus) bool { return slices.Contains(n.Info.Revoked, name) })
}

// previewLockOut announces the revocation of the removed nodes.
func previewLockOut(a *app.App, o changeOptions, nodes []client.NodeStatus, removed []string) {
	for _, name := range removed {
		if o.revokes(nodes) && !isRevoked(nodes, name) {
			a.Notef("Once its keys have moved, %s is revoked: its node stops, and programs that connect to that node "+
				"lose it. To skip that, pass --keep-access.", name)
		}
	}
}

// finishRemoval revokes a node that has left, or else names the command for that.
func (d departure) finishRemoval(ctx context.Context, a *app.App, c *client.Client, o changeOptions,
	name string) error {
	if o.namesRemoved {
		warnStillInFile(a, name)
	}

	if !o.revokes(d.before) || isRevoked(d.before, name) {
		adviseRevoke(a, d.before, name)
	} else if err := d.lockOut(ctx, a, c, name); errors.Is(err, errInvitedAgain) {
		a.Notef("%s has got a new key meanwhile, and is not revoked. Unless it was invited again, run: %s", name,
			a.CommandLine("dht revoke "+name))
	} else if err != nil {
		return app.WithAdvice(fmt.Errorf("%s has left, but may still have access: %w", name, app.WithoutAdvice(err)),
			"run: "+a.CommandLine("dht revoke "+name))
	}

	if file, err := a.LoadConfig(); err == nil && len(file.NATS) > 0 {
		a.Notef("The login of %s at the outside NATS servers stays valid: remove it there.", name)
	}
	return nil
}

// adviseRevoke names the command that locks out the machine of a removed node, unless that has been run.
func adviseRevoke(a *app.App, nodes []client.NodeStatus, name string) {
	if haveKeys(nodes) && !isRevoked(nodes, name) {
		a.Notef("The machine of %s can still read and write keys. To revoke its key and any login of its own, run: %s",
			name, a.CommandLine("dht revoke "+name))
	}
}

// errInvitedAgain means that the name of a removed node belongs to another key by now. An invitation revokes the old
// one.
var errInvitedAgain = errors.New("the node has a new key")

// lockOut revokes the key of a node that has left, and the login of its machine. It spares the login of this command,
// so that an admin who removes their own machine can go on.
func (d departure) lockOut(ctx context.Context, a *app.App, c *client.Client, name string) error {
	// c may use the NATS server of the node, which the revocation cuts off before the answer arrives.
	var config *configs.Config
	r := app.Revocation{Node: name}
	direct, err := app.Dial(ctx, &a.Flags,
		func(ctx context.Context, file *configs.Config, o client.Options) (*client.Client, error) {
			config = file
			r.KeepLogin = o.User
			return connectToOther(ctx, d.before, name, o)
		})
	switch {
	case err == nil:
		defer direct.Close()
		d.retire(ctx, c, name)
		c = direct
	case config == nil:
		return err
	}

	missed, err := app.SpreadSettings(ctx, c, func(store *settings.Store) error {
		isNew := func(key string) bool { return d.settings != nil && !slices.Contains(d.settings.Keys(name), key) }
		if slices.ContainsFunc(store.Keys(name), isNew) {
			return errInvitedAgain
		}
		r.Keys = app.NodeKeys(config, store, name)
		return r.Apply(store)
	}, name)
	if err != nil {
		return err
	}

	a.BackUpSettings(ctx, c, config, name)
	// The node may be on this machine, and may run for a few more seconds. Later commands must not connect to it.
	if status, err := c.Status(ctx); err == nil {
		a.RememberRevocations(status)
	}
	r.Report(a, d.before, missed)
	return nil
}

// retire stops a removed node that is up, so that its clients move to other nodes while it can still serve them. If
// that fails, the node stops once it has noticed its revocation.
func (d departure) retire(ctx context.Context, c *client.Client, name string) {
	const silence, interval, maxRequests = time.Second, 100 * time.Millisecond, 50
	if !slices.ContainsFunc(d.before, func(n client.NodeStatus) bool { return n.Name == name && n.Up }) {
		return
	}

	// The node answers until it is about to close its NATS server.
	for range maxRequests {
		limited, cancel := context.WithTimeout(ctx, silence)
		_, err := c.Manage(limited, name, renewal.VerbRetire, nil)
		cancel()
		if err != nil || sleep.For(ctx, interval) != nil {
			return
		}
	}
}

// connectToOther connects over TCP to a node that is up, other than the named one.
func connectToOther(ctx context.Context, nodes []client.NodeStatus, name string,
	o client.Options) (*client.Client, error) {
	i := slices.IndexFunc(nodes, func(n client.NodeStatus) bool {
		return n.Up && n.Name != name && n.Info.Addresses.TCP != ""
	})
	if i < 0 {
		return nil, fmt.Errorf("%w from a node that listens", events.ErrUnreachable)
	}
	return client.ConnectTCP(ctx, nodes[i].Info.Addresses.TCP, o)
}
