package app

import (
	"context"

	"dht/client"
	"dht/configs"
	"dht/configs/remembered"
)

// BackUpSettings copies the settings to the directory with the CA key, if that is here: no node may be running beside
// it to do so. It does not rely on the nodes in avoid.
func (a *App) BackUpSettings(ctx context.Context, c *client.Client, config *configs.Config, avoid ...string) {
	store, _, err := readSettings(ctx, c, avoid...)
	if err == nil {
		err = remembered.BackUp(config, remembered.Commands, store.Entries())
	}
	if err != nil {
		a.Notef("The copy of the settings beside %s was not updated: %s", config.File, UserMessage(err))
	}
}
