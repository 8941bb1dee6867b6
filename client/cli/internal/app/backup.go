package app

import (
	"context"

	"dht/client"
	"dht/configs"
	"dht/configs/remembered"
)

// BackUpSettings copies the cluster's settings, such as its users and revocations, to the directory with the CA key, if
// that is on this machine. A node there would do so itself, but none may be running. It does not read from the nodes in
// avoid.
func (a *App) BackUpSettings(ctx context.Context, c *client.Client, config *configs.Config, avoid ...string) {
	store, _, err := readSettings(ctx, c, avoid...)
	if err == nil {
		err = remembered.BackUp(config, remembered.Commands, store.Entries())
	}
	if err != nil {
		a.Notef("The copy of the settings beside %s was not updated: %s", config.File, UserMessage(err))
	}
}
