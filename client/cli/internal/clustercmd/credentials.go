package clustercmd

import (
	"context"
	"slices"

	"dht/client"
	"dht/client/cli/internal/app"
	"dht/configs/certs"
	"dht/nodes/access"
	"dht/nodes/invite"
	"dht/nodes/settings"
)

// register makes the cluster accept a machine that joins with a token from dht invite. It stores the credentials from
// the machine's request r in the cluster's settings. If another machine has had the token's name before, register
// revokes that machine's public keys, which are in g.OldKeys. If the new machine is a node, register adds the cluster's
// users to the reply g. i.mu must be held.
func (i *inviter) register(ctx context.Context, r invite.Request, g *invite.Grant) error {
	nodes, err := i.client.Status(ctx)
	if err != nil {
		return err
	}

	// A machine may repeat its request. By then its new key is among the name's known keys, and must not be revoked.
	key := certs.PublicKeyID(r.Key)
	isNewKey := func(id string) bool { return id == key }
	old := app.Revocation{Node: i.token.Name, Keys: slices.DeleteFunc(slices.Clone(g.OldKeys), isNewKey)}
	revokes := len(old.Keys) > 0 && !i.oldRevoked
	// wasRevoked means that dht revoke has already denied the old machine's key.
	wasRevoked := slices.ContainsFunc(nodes, func(n client.NodeStatus) bool {
		return slices.Contains(n.Info.Revoked, i.token.Name)
	})

	missed, err := app.SpreadSettings(ctx, i.client, func(s *settings.Store) error {
		if revokes {
			if err := old.Apply(s); err != nil {
				return err
			}
			// Keep the nodes from dialing the old machine's address for this name.
			s.SupersedeAddress(i.token.Name, i.node.Reached().TCP)
		}

		s.SetUser(access.Account{User: i.flags.login(i.token.Login()), Hash: r.Hash})
		if i.token.Kind != invite.ForNode {
			return nil
		}

		// The new node's cluster file omits how long history is kept. So store the duration in the cluster's settings,
		// unless it is there already. Duration returns -1 if it is not.
		if i.history > 0 && s.Duration(settings.History, -1) < 0 {
			_ = s.SetDuration(settings.History, i.history) // a number always encodes
		}

		// Record the new machine's key under its name, so that it can be revoked later. Not every node sees the key
		// itself, so seenByAll is false, and the entry is sent to all nodes.
		s.AddKey(i.token.Name, key, false)
		g.Users = s.Users()
		return nil
	})

	if err == nil && revokes {
		i.oldRevoked = true
		if !wasRevoked { // otherwise dht revoke has reported it, and has removed the login
			old.Report(i.a, nodes, missed)
			old.WarnOfCAKey(i.a, nodes)
		}
	}
	return err
}
