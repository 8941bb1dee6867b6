package app

import (
	"fmt"
	"io"
	"log/slog"
	"os"
	"strings"
	"time"

	"github.com/lmittmann/tint"
	"github.com/spf13/cobra"

	"dht/client/cli/term"
)

// LogFlags holds the flags of commands that run until they are stopped.
type LogFlags struct{ level string }

// logVariable in the environment asks for lines for people though stderr is no
// terminal. dht up sets it.
const (
	logVariable   = "DHT_LOG"
	logToFile     = "text"     // with dates
	logToTerminal = "terminal" // a process between shows them to one
)

const (
	timeOfDay   = "15:04:05"
	dateAndTime = "2006-01-02 15:04:05"
)

// LogFormatEnv is what dht up asks its nodes for.
func (a *App) LogFormatEnv() string {
	if a.Err.Live() || os.Getenv(logVariable) == logToTerminal {
		return logVariable + "=" + logToTerminal
	}
	return logVariable + "=" + logToFile
}

func (l *LogFlags) Register(cmd *cobra.Command) {
	cmd.Flags().StringVar(&l.level, "log-level", "info", "log `LEVEL` and above: debug, info, warn or error")
	_ = cmd.RegisterFlagCompletionFunc("log-level", cobra.FixedCompletions([]cobra.Completion{"debug", "info", "warn", "error"}, KeepOrder))
}

// Logger writes lines for people on a terminal, JSON otherwise. Keys are logged
// where damage hides them; values and secrets never.
func (l *LogFlags) Logger(a *App) (*slog.Logger, error) {
	var level slog.Level
	if err := level.UnmarshalText([]byte(l.level)); err != nil {
		return nil, fmt.Errorf("%w--log-level %s: use debug, info, warn or error", ErrUsage, l.level)
	}
	format, when := os.Getenv(logVariable), timeOfDay
	if !a.Err.Live() && format != logToFile && format != logToTerminal {
		return slog.New(newRepeatLimiter(slog.NewJSONHandler(a.Err, &slog.HandlerOptions{Level: level}), time.Now)), nil
	}
	if !a.Err.Live() && format == logToFile {
		when = dateAndTime
	}
	noColour := !a.Err.Live() || os.Getenv("NO_COLOR") != ""
	return slog.New(newRepeatLimiter(textLogger(a.Err, level, noColour, when).Handler(), time.Now)), nil
}

func textLogger(w io.Writer, level slog.Level, noColour bool, when string) *slog.Logger {
	return slog.New(tint.NewTextHandler(w, &tint.Options{Level: level, TimeFormat: when, NoColor: noColour,
		ReplaceAttr: withoutEscapes}))
}

// withoutEscapes takes escape characters from a text: the handler quotes what is
// hidden, but means colours to come through, and even makes them of a quoted
// \x1b. A key that is damaged, or somebody's error, may hold any.
func withoutEscapes(_ []string, a slog.Attr) slog.Attr {
	if kind := a.Value.Kind(); kind != slog.KindString && kind != slog.KindAny {
		return a
	}
	const shown = "␛"
	text := a.Value.String()
	if a.Key == slog.MessageKey { // the one that is not quoted
		text = term.Visible(text)
	}
	text = strings.NewReplacer("\x1b", shown, `\x1b`, shown).Replace(text)
	if text != a.Value.String() { // others keep their kind, and its colour
		a.Value = slog.StringValue(text)
	}
	return a
}
