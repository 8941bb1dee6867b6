package restore

import "dht/client"

// BurstOptions returns the options with which a restore to b.RestoreTo undoes b. They spare the keys that were written
// afterwards, and those that need another action.
func BurstOptions(b client.Burst) Options {
	inverse := map[client.BurstAction]Action{
		client.BurstCreated: Delete,
		client.BurstChanged: Change,
		client.BurstDeleted: Recreate,
	}
	o := Options{Keys: b.Keys, Expiring: b.Expiring, UnchangedSince: b.End, Only: []Action{inverse[b.Action]}}
	if len(b.Keys) == 0 {
		o.Prefix = b.Prefix
	}
	return o
}
