package past

import (
	"context"

	"dht/client/internal/transport"
	"dht/nodes/history/replay"
)

// ForOneKey returns a context that records in history that the command of ctx writes only one key. The undo of such a
// command does not need the nodes that cannot own that key.
func ForOneKey(ctx context.Context) context.Context {
	return transport.WithAuthor(ctx, replay.ForOneKey(transport.AuthorOf(ctx)))
}
