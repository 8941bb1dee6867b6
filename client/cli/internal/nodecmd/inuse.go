package nodecmd

import (
	"errors"

	"dht/client/cli/internal/app"
	"dht/nodes/store"
)

// AdviseStop adds to the error for a locked data directory how to stop its node. It returns other errors unchanged.
func AdviseStop(err error) error {
	if !errors.Is(err, store.ErrInUse) || app.HasAdvice(err) {
		return err
	}
	return app.WithAdvice(err, "to stop the node, run dht service stop if it is a service, or press Ctrl-C where it runs")
}
