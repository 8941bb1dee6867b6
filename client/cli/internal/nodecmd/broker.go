package nodecmd

import (
	"context"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"dht/broker"
	"dht/client/cli/internal/app"
	"dht/configs"
	"dht/events"
)

// Broker returns the broker command.
func Broker(a *app.App) *cobra.Command {
	listen := "127.0.0.1:4222"
	var insecure bool
	var storage broker.Storage
	var logs app.LogFlags
	cmd := &cobra.Command{
		Use:     "broker",
		Short:   "Run one NATS server alone, for nodes whose file names it with nats = […]",
		Example: "  dht broker --listen 127.0.0.1:4222\n  dht broker --jetstream /var/lib/streams",
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) (err error) {
			defer func() { err = app.MarkPermanent(err) }()
			if err := configs.CheckAddress(listen); err != nil && !strings.HasSuffix(listen, ":0") { // any free port
				return fmt.Errorf("%w--listen %s %w", app.ErrUsage, listen, err)
			}
			if !configs.Loopback(listen) && !insecure {
				return fmt.Errorf("%w: the broker would listen on %s, which other machines reach, without TLS or users: bind a loopback address, or say --insecure", events.ErrConfig, listen)
			}
			storage.Sync = true
			log, err := logs.Logger(a)
			if err != nil {
				return err
			}
			ctx, stop := handleHangup(cmd.Context(), a, log, nil)
			defer stop()
			b, err := broker.Open(ctx, broker.Options{Name: "dht-broker", Listen: listen, Storage: storage, Logger: log})
			if err != nil {
				return err
			}
			log.Info("ready", "url", b.URL())
			<-ctx.Done()
			log.Info("shutting down", "because", context.Cause(ctx))
			return b.Close()
		},
	}
	cmd.Flags().StringVar(&listen, "listen", listen, "`HOST:PORT` for clients and nodes")
	cmd.Flags().StringVar(&storage.Folder, "jetstream", "",
		"keep streams in `FOLDER`, each write synced: for journal = \"jetstream\"")
	_ = cmd.MarkFlagDirname("jetstream")
	logs.Register(cmd)
	cmd.Flags().BoolVar(&insecure, "insecure", false, "listen where other machines can reach, without TLS or users")
	return cmd
}
