package app

import (
	"github.com/spf13/cobra"

	"dht/nodes/redis/local"
)

// RegisterRedis adds the --redis flag to a command that starts a node.
func RegisterRedis(cmd *cobra.Command, addr *string) {
	cmd.Flags().Var((*local.Addr)(addr), "redis",
		"also serve Redis without TLS on `ADDR`, a loopback address or a Unix socket")
}
