package host

import (
	"cmp"
	"context"
	"time"

	"dht/client/internal/moment"
	"dht/configs"
	"dht/events"
	"dht/nodes/settings"
)

// retention returns for how long a node keeps history, the overwritten values that undo needs. The settings override
// the cluster file. stated is false if neither has a value.
func retention(s *settings.Store, c *configs.Config) (age time.Duration, stated bool) {
	age = s.Duration(settings.History, -1)
	if age >= 0 {
		return age, true
	}
	return c.History, c.History > 0 || c.HistoryOff
}

// historySize returns how many bytes of history a node keeps.
func historySize(s *settings.Store, c *configs.Config) int64 {
	return s.Number(settings.HistorySize, cmp.Or(c.HistorySize, events.DefaultHistorySize))
}

// historyClock returns a function that reads the expiry clock c, or returns the zero time before c has been started.
func historyClock(c *events.Calendar) func() time.Time {
	return func() time.Time {
		if c.Begun().IsZero() {
			return time.Time{}
		}
		return c.Now()
	}
}

// openSnapshots returns the function for [replica.Options.Snapshots]. Each session reads history with a client of its
// own, which has the node's login.
func (n *Node) openSnapshots() func(prefix, body []byte) ([]byte, error) {
	server := moment.NewServer(func(ctx context.Context, prefix []byte) (moment.Source, error) {
		c, closeClient, err := n.newClient(ctx, "snapshot")
		if err != nil {
			return nil, err
		}
		source, err := c.OpenMoment(ctx, prefix)
		if err != nil {
			_ = closeClient()
			return nil, err
		}
		return sourceWithClient{source, closeClient}, nil
	})

	// The sessions end with the watchers, before the connections that they use.
	n.addWatchers(func(ctx context.Context) {
		<-ctx.Done()
		server.Close()
	})
	return server.Serve
}

// sourceWithClient is a source that owns its client.
type sourceWithClient struct {
	moment.Source
	closeClient func() error
}

func (s sourceWithClient) Close() {
	s.Source.Close()
	_ = s.closeClient() // it has only read
}
