// Package usercheck finds mistakes in the rights of a user, for dht users and dht invite.
//
// An application is a user whose keys lie in a space of its own; see [database.Space].
package usercheck

import (
	"context"
	"fmt"

	"dht/client"
	"dht/client/cli/doctor"
	"dht/client/cli/internal/app"
	"dht/client/cli/internal/term"
	"dht/events"
	"dht/nodes/access"
	"dht/nodes/database"
)

// Check returns [events.ErrRefused] if user's role cannot be combined with its prefixes.
func Check(user access.User) error {
	if user.Role == access.Admin && database.FirstSpace(user.Keys) != "" {
		return fmt.Errorf("%w: as an application, %s could not manage the cluster; nothing was changed: "+
			"add another user for the application, or pass --role writer", events.ErrRefused, user.Name)
	}
	return nil
}

// Warn prints the likely mistakes in user's prefixes. If user is an application, it also prints the nodes that are too
// old to serve one. cluster is nil if no node can be reached.
func Warn(ctx context.Context, a *app.App, cluster *client.Client, user access.User) {
	for _, prefix := range user.Keys {
		completed := prefix + "/"
		// The prefix names a Redis database other than 0 only once a slash is added. Without the slash, the prefix of
		// database 1 also matches database 10.
		if database.NumberOf([]byte(prefix)) == 0 && database.NumberOf([]byte(completed)) != 0 {
			a.Warnf("the prefix of a Redis database ends with a slash, or it may match other databases: use --keys %s.",
				term.Visible(completed))
		}
	}
	if cluster == nil || database.FirstSpace(user.Keys) == "" {
		return
	}

	nodes, _ := cluster.Status(ctx) // the change itself reports errors
	for _, f := range doctor.OldNodes(nodes, []access.Account{{User: user}}) {
		a.Warnf("%s: %s.", f.Says, f.Do)
	}
}
