// Package app holds what all commands share: the global flags, the connection to the cluster, input, output and error
// reporting.
package app

import (
	"bufio"
	"cmp"
	"context"
	"io"
	"os"
	"runtime"
	"runtime/debug"
	"strings"

	"dht/client/cli/term"
	"dht/events"
)

// App is what every command shares.
type App struct {
	In       io.Reader
	Out, Err *term.Terminal
	Started  bool          // the command line was understood
	answers  *bufio.Reader // to what was asked; nil before the first question
	Flags
}

// WithInterrupt is ctx for work that says, when it is interrupted, how far it
// has come.
func WithInterrupt(ctx context.Context) (context.Context, context.CancelFunc) {
	inner, cancel := context.WithCancelCause(context.WithoutCancel(ctx))
	stop := context.AfterFunc(ctx, func() { cancel(events.ErrInterrupted) })
	return inner, func() { stop(); cancel(nil) }
}

// BuildVersion is what the binary was built from.
func BuildVersion() string {
	info, ok := debug.ReadBuildInfo()
	if !ok {
		return "unknown"
	}
	v := cmp.Or(info.Main.Version, "(devel)")
	return v + " " + runtime.Version() + " " + runtime.GOOS + "/" + runtime.GOARCH
}

// FreePort is a listen address for which the system picks a free loopback port.
const FreePort = "127.0.0.1:0"

// InsecureVariable says --insecure to every node that dht up starts.
const InsecureVariable = "DHT_INSECURE"

// CommandLine is how the person at the terminal would write a dht command.
func (a *App) CommandLine(command string) string {
	rest, ours := strings.CutPrefix(command, "dht ")
	if !ours {
		return command
	}
	if a.ConfigFile != os.Getenv("DHT_CONFIG") && a.ConfigGiven() {
		rest = "-c " + a.ConfigFile + " " + rest
	}
	if self, _ := os.Executable(); strings.Contains(self, "go-build") {
		return "go run . " + rest
	}
	return "dht " + rest
}
