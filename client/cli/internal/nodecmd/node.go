package nodecmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strings"

	"github.com/spf13/cobra"

	"dht/client/cli/host"
	"dht/client/cli/internal/app"
	"dht/events"
	"dht/nodes/members"
)

// Node returns the node command.
func Node(a *app.App) *cobra.Command {
	var how host.Options
	var logs app.LogFlags
	var join joiner
	var data string
	cmd := &cobra.Command{
		Use:   "node NAME",
		Short: "Run one node of the cluster file, or join a running cluster",
		Long: "Run one node of the cluster file, with a NATS server of its own joined to the others' (or on the outside\n" +
			"servers that the file names), until interrupted.\n\n" +
			"With --join it needs no cluster file: it takes the cluster map from the nodes that run, and asks them for a\n" +
			"place. It keeps what it has learned in its data folder. The same command starts it again.",
		Example:           "  dht node linux\n  dht -c mine.toml node phone\n  dht node pi --join 192.168.1.5:4222",
		Args:              cobra.ExactArgs(1),
		ValidArgsFunction: app.CompleteFirst(a.CompleteConfigNode),
		RunE: func(cmd *cobra.Command, args []string) (err error) {
			defer func() { err = app.MarkPermanent(adviseBusyPort(err, args[0])) }()
			if err := join.check(cmd); err != nil {
				return err
			}
			if err := app.CheckCredentials(); err != nil {
				return err
			}
			if how.Logger, err = logs.Logger(a); err != nil {
				return err
			}
			if data != "" { // relative to the working directory, not to the cluster file
				if data, err = filepath.Abs(data); err != nil {
					return fmt.Errorf("find --data %s: %w", data, err)
				}
			}
			reload := make(chan struct{}, 1)
			ctx, stop := handleHangup(cmd.Context(), a, how.Logger, reload)
			defer stop()
			how.Build, how.NATS = app.BuildVersion(), app.Credentials()
			join.timeout, join.log = a.Timeout, how.Logger
			if join.server != "" {
				err = join.prepare(ctx, &how, args[0], data)
			} else if how.Config, err = a.LoadConfig(); err == nil {
				how.Node, err = how.Config.Node(args[0])
			}
			if err != nil {
				return err
			}
			if err := setDataDir(data, &how); err != nil {
				return err
			}
			return runNode(ctx, how, join, reload)
		},
	}
	cmd.Flags().BoolVar(&how.NoBus, "no-bus", false, "answer over TCP only, without NATS")
	cmd.Flags().BoolVar(&how.AllowFlush, "allow-flush", false, "let FLUSHDB delete every key of the cluster")
	cmd.Flags().BoolVar(&how.Insecure, "insecure", os.Getenv(app.InsecureVariable) != "",
		"listen where other machines can reach, without TLS or users ("+app.InsecureVariable+")")
	cmd.Flags().BoolVar(&how.Standby, "standby", false, "wait until the process that is this node has gone, and take over")
	cmd.Flags().StringVar(&data, "data", "", "keep the keys in `FOLDER`")
	_ = cmd.MarkFlagDirname("data")
	join.register(cmd)
	logs.Register(cmd)
	return cmd
}

// adviseBusyPort suggests dht doctor if err is about a port that is in use.
func adviseBusyPort(err error, node string) error {
	if err == nil || !strings.Contains(err.Error(), "address already in use") {
		return err
	}
	return app.WithAdvice(err, "dht doctor "+node+" looks at all its ports")
}

// setDataDir applies the --data flag.
func setDataDir(data string, how *host.Options) error {
	switch {
	case data == "":
		return nil
	case how.Config.InStream(how.Node):
		return fmt.Errorf("%w--data names a folder, and %s keeps its journal in a stream", app.ErrUsage, how.Node.Name)
	}
	how.Node.Data = data
	return nil
}

const startsAsNew = "the node was removed from the cluster while it was down: it starts as a new node"

// runNode runs a node until ctx is done. It reopens the node when its missing data directory returns, and once with an
// empty directory if the current one is obsolete.
func runNode(ctx context.Context, how host.Options, join joiner, reload <-chan struct{}) error {
	for setAside := false; ; {
		err := runNodeOnce(ctx, how, join, reload)
		how.TCP, how.Maps, how.Older = nil, nil, "" // valid for one run only
		var obsolete *members.ObsoleteError
		switch {
		case errors.Is(err, host.ErrDataReturned):
			continue
		case !errors.As(err, &obsolete) || setAside:
			return err
		}
		kept, failed := host.SetAside(how.Config, how.Node)
		if failed != nil {
			return errors.Join(err, failed)
		}
		setAside, how.Maps = true, obsolete.Maps
		if obsolete.GivenUp {
			how.Logger.Warn(startsAsNew, "old data kept as", kept)
			continue
		}
		how.Logger.Warn("the data folder is an older copy: the node takes over what the others hold instead",
			"because", err, "kept as", kept)
		how.Older = kept
	}
}

// runNodeOnce opens a node and runs it until it fails or ctx is done. On a signal from reload, the node rereads its
// certificate and users.
func runNodeOnce(ctx context.Context, how host.Options, join joiner, reload <-chan struct{}) error {
	r, err := host.Open(ctx, how)
	if err != nil {
		return err
	}
	switch {
	case join.server != "":
		if err := join.join(ctx, r, how); err != nil {
			return errors.Join(err, r.Close())
		}
	case !isMember(r.Info().Cluster, how.Node.Name):
		warnNotMember(how.Logger, r.Info(), how.Config.File)
	}
	if r.Filled(ctx) == nil && ctx.Err() == nil && !r.Info().Unavailable {
		nodeLogger(how, r).Info("ready")
	}
	return runUntilDone(ctx, how, r, reload)
}

// nodeLogger returns a logger with the node's name, current rule, data location and web UI address.
func nodeLogger(how host.Options, r *host.Node) *slog.Logger {
	log := how.Logger.With("node", how.Node.Name, "rule", cmp.Or(r.Info().Rule, "none"),
		"data", r.Journal())
	if page := r.PageURL(); page != "" {
		log = log.With("page", page)
	}
	return log
}

func runUntilDone(ctx context.Context, how host.Options, r *host.Node, reload <-chan struct{}) error {
	failure := awaitStop(ctx, how, r, reload)
	if err := r.Close(); err != nil && failure == nil {
		return fmt.Errorf("stop node: %w", err)
	}
	return failure
}

// awaitStop handles reloads until the node fails or ctx is done. It returns the failure, if any.
func awaitStop(ctx context.Context, how host.Options, r *host.Node, reload <-chan struct{}) error {
	for {
		select {
		case <-reload:
			r.Reload()
		case <-ctx.Done():
			nodeLogger(how, r).Info("shutting down", "because", context.Cause(ctx))
			return nil
		case failure := <-r.Failed():
			if errors.Is(failure, host.ErrDataReturned) || errors.Is(failure, members.ErrOlder) {
				nodeLogger(how, r).Info("restarting", "because", failure)
			} else {
				nodeLogger(how, r).Error("shutting down", "because", failure)
			}
			return failure
		}
	}
}

// warnNotMember logs advice for a node that is not in the map. Either its file is ahead of the cluster and should be
// applied, or the node was removed. In that case applying its old file could remove other nodes.
func warnNotMember(log *slog.Logger, i events.Info, file string) {
	if i.Newest.IsZero() {
		log.Warn("the cluster has no place for this node yet", "give it one", "dht apply "+file)
		return
	}
	log.Warn("this node has left the cluster", "stop it", "when dht status says nothing of its keys")
}
