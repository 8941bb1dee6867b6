package nodecmd

import (
	"fmt"
	"slices"

	"dht/configs/setup"
	"dht/nodes/access"
	"dht/nodes/redis/database"
)

// prefixWarnings describes the likely mistakes in the --keys of dht users add. known are the users before the command.
func prefixWarnings(account access.Account, known []access.Account) (warnings []string) {
	user := setup.WithDefaults(account, known).User
	for _, prefix := range user.Keys {
		completed := []byte(prefix + "/")
		if database.Of([]byte(prefix)) == 0 && database.Of(completed) != 0 {
			warnings = append(warnings, fmt.Sprintf("the prefix of a Redis database ends with a slash, or it may match "+
				"other databases: use --keys %s", completed))
		}
	}

	i := slices.IndexFunc(known, func(a access.Account) bool { return a.Name == user.Name })
	if i < 0 {
		return warnings
	}
	if len(user.Keys) == 0 && len(known[i].Keys) > 0 {
		warnings = append(warnings, "--role without --keys lets "+user.Name+" use all keys: to prevent that, pass its --keys")
	}
	for _, prefix := range known[i].Keys {
		if !user.Owns([]byte(prefix)) {
			warnings = append(warnings, fmt.Sprintf("--keys replaces the prefixes of %s, which loses %q: "+
				"to keep that, pass it too", user.Name, prefix))
		}
	}
	return warnings
}
