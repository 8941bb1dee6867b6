package monitorcmd

import (
	"context"
	"encoding/json/v2"
	"errors"
	"fmt"
	"slices"
	"time"
	"unicode/utf8"

	"github.com/spf13/cobra"

	"dht/client"
	"dht/client/cli/internal/app"
	"dht/client/cli/internal/term"
	"dht/client/internal/transient"
	"dht/events"
	"dht/events/eventlog"
	"dht/events/util/shellword"
	"dht/events/util/sleep"
)

// logFlags holds the flags of dht log.
type logFlags struct {
	limit    timeLimit
	after    int64
	follow   bool
	command  string
	position string
	add      string
	ttl      time.Duration
}

// Log returns the log command.
func Log(a *app.App) *cobra.Command {
	var f logFlags
	cmd := &cobra.Command{
		Use:               "log NAME [--add VALUE]",
		Short:             "Print the entries of a log in order, or add one",
		Long:              logHelp,
		Example:           logExample,
		Args:              cobra.ExactArgs(1),
		ValidArgsFunction: app.CompleteFirst(a.CompleteKey),
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := f.check(a, cmd, args[0]); err != nil {
				return err
			}
			if cmd.Flags().Changed("add") {
				return f.addEntry(cmd.Context(), a, []byte(args[0]))
			}

			from := client.Position{Log: args[0]}
			if cmd.Flags().Changed("after") {
				from.After = &f.after
			}
			return f.limit.run(cmd, func(ctx context.Context) error { return f.read(ctx, a, from) })
		},
	}

	f.limit.register(cmd)
	flags := cmd.Flags()
	flags.Int64Var(&f.after, "after", 0, "begin after entry `N`, instead of with the oldest one")
	flags.BoolVarP(&f.follow, "follow", "f", false, "wait for further entries")
	flags.StringVar(&f.command, "exec", "", "run the shell command `CMD` for each entry instead of printing it")
	flags.StringVar(&f.position, "position", "", "go on from the position in `KEY`, and keep it up to date")
	_ = cmd.RegisterFlagCompletionFunc("position", a.CompleteKey)
	flags.StringVar(&f.add, "add", "", "append `VALUE` to the log")
	flags.DurationVar(&f.ttl, "ttl", 0, "expire the added entry after this time, such as 24h or 7d")
	return cmd
}

// check validates the command line.
func (f *logFlags) check(a *app.App, cmd *cobra.Command, name string) error {
	given := cmd.Flags().Changed
	switch {
	case given("add") && slices.ContainsFunc([]string{"after", "follow", "exec", "position", "for"}, given):
		return app.Usagef("--add appends an entry, and takes no flag for reading")
	case given("ttl") && (!given("add") || f.ttl <= 0):
		return app.Usagef("--ttl needs --add, and a positive time")
	case given("for") && !f.follow:
		return app.Usagef("--for needs --follow")
	case f.after < 0:
		return app.Usagef("--after %d: use the number of an entry, or 0", f.after)
	case given("position") && (f.position == "" || f.position == name):
		return app.Usagef("--position needs a key of its own, such as readers/mail")
	case given("exec"):
		if err := checkExec(a, f.command); err != nil {
			return err
		}
	}
	return eventlog.CheckName([]byte(name))
}

func (f *logFlags) addEntry(ctx context.Context, a *app.App, log []byte) error {
	c, err := a.Client(ctx)
	if err != nil {
		return err
	}
	defer c.Close()

	var opts []client.Option
	if f.ttl > 0 {
		opts = append(opts, client.TTL(f.ttl))
	}
	return c.Commit(ctx, client.LogEntry(log, []byte(f.add), opts...))
}

// read prints the entries, or runs the command for each.
func (f *logFlags) read(ctx context.Context, a *app.App, from client.Position) error {
	a.PrintsData()
	if f.command == "" {
		var stop context.CancelFunc
		ctx, stop = a.Out.WhileRead(ctx)
		defer stop()
	}

	c, err := a.Client(ctx)
	if err != nil {
		return err
	}
	defer c.Close()

	stored := storedPosition{client: c, key: []byte(f.position)}
	if from, err = stored.load(ctx, from); err != nil {
		return err
	}
	entries := c.ReadLog(ctx, from)
	if f.follow {
		entries = c.Log(ctx, from)
	}

	for e, err := range entries {
		if f.follow && transient.Is(err) {
			a.Cautionf("%s", term.Visible(err.Error()))
			continue
		}
		if err != nil {
			return f.advise(a, from.Log, err)
		}

		// A signal lets the entry finish, so that it is not handled again.
		if err := f.handle(context.WithoutCancel(ctx), a, &e); err != nil {
			return err
		}
		if err := f.savePosition(ctx, a, &stored, e.Next); err != nil {
			return fmt.Errorf("store the position after entry %d: %w", e.Number, err)
		}
	}
	return nil
}

// savePosition stores p. During an outage a follower tries until ctx is done, and any other reader for a while.
func (f *logFlags) savePosition(ctx context.Context, a *app.App, stored *storedPosition, p client.Position) error {
	const patience = 30 * time.Second
	const pause = 250 * time.Millisecond
	deadline := time.Now().Add(patience)
	for isFirst := true; ; isFirst = false {
		err := stored.save(context.WithoutCancel(ctx), p)
		isOutage := transient.Is(err) || errors.Is(err, events.ErrReadOnly)
		isOver := !f.follow && time.Now().After(deadline)
		if !isOutage || isOver {
			return err
		}

		if isFirst {
			a.Cautionf("waiting to store the position: %s", term.Visible(err.Error()))
		}
		if sleep.For(ctx, pause) != nil {
			return err
		}
	}
}

// advise tells the user how to go on after a gap or a rewind.
func (f *logFlags) advise(a *app.App, log string, err error) error {
	gap, isGap := errors.AsType[*client.LogGapError](err)
	key := shellword.Quote(f.position)
	switch {
	case isGap && f.position == "":
		return app.WithAdvice(err, fmt.Sprintf("to go on after the gap, pass --after %d", *gap.Next.After))
	case isGap:
		next, _ := json.Marshal(gap.Next) // it was decoded from JSON
		return app.WithAdvice(err, "to go on after the gap, run "+
			a.CommandLine("dht put "+key+" "+shellword.Quote(string(next))))
	case errors.Is(err, client.ErrLogRewound) && f.position != "":
		return app.WithAdvice(err, fmt.Sprintf("see what remains with %s, then delete the key %s, and pass --after",
			a.CommandLine("dht log "+shellword.Quote(log)), key))
	}
	return err
}

// logLine is the JSON form of an entry.
type logLine struct {
	Number  int64     `json:"number"`
	Time    time.Time `json:"time"`
	Value   *string   `json:"value,omitempty"`
	Value64 []byte    `json:"value64,omitempty"`
}

func (f *logFlags) handle(ctx context.Context, a *app.App, e *client.LogRecord) error {
	switch {
	case f.command != "":
		h := handler{app: a, command: f.command, isTethered: true}
		change := client.Change{Type: "entry", Key: e.Key, Value: e.Value}
		return h.run(ctx, change, fmt.Sprint("DHT_NUMBER=", e.Number))
	case a.JSON && utf8.Valid(e.Value):
		return a.PrintJSON(logLine{Number: e.Number, Time: e.Time.UTC(), Value: new(string(e.Value))})
	case a.JSON:
		return a.PrintJSON(logLine{Number: e.Number, Time: e.Time.UTC(), Value64: e.Value})
	}

	_, err := fmt.Fprintln(a.Out, e.Number, a.Out.Dim(e.Time.Format(time.DateTime)), term.Visible(string(e.Value)))
	return err
}

// storedPosition is the key of --position. Without a key, its methods do nothing.
type storedPosition struct {
	client  *client.Client
	key     []byte
	version events.Version // zero while the key is absent

	mayBeStored bool // a write since that version has had an unknown outcome
}

// load returns the stored position, or else first.
func (s *storedPosition) load(ctx context.Context, first client.Position) (client.Position, error) {
	if len(s.key) == 0 {
		return first, nil
	}
	r, err := s.client.Get(ctx, s.key)
	if errors.Is(err, events.ErrNotFound) {
		return first, nil
	} else if err != nil {
		return first, err
	}

	var p client.Position
	if json.Unmarshal(r.Value, &p) != nil || p.Log != first.Log {
		return p, app.Usagef("the key %s does not hold a position in this log: choose another key",
			term.Legible(s.key))
	}
	s.version = r.Version
	return p, nil
}

// save stores p, unless another reader has changed the key. It is safe to repeat.
func (s *storedPosition) save(ctx context.Context, p client.Position) error {
	if len(s.key) == 0 {
		return nil
	}
	value, _ := json.Marshal(p) // it was decoded from JSON
	condition := client.IfAbsent()
	if !s.version.IsZero() {
		condition = client.IfVersion(s.version)
	}

	r, err := s.client.Put(ctx, s.key, value, condition)
	s.mayBeStored = s.mayBeStored || errors.Is(err, events.ErrUnknown)
	if s.mayBeStored && errors.Is(err, events.ErrConditionFailed) {
		if r, err = s.client.Get(ctx, s.key); err == nil && string(r.Value) != string(value) {
			err = events.ErrConditionFailed
		}
	}

	if errors.Is(err, events.ErrConditionFailed) {
		return fmt.Errorf("%w: another reader has changed %s: give each its own key", events.ErrConditionFailed,
			term.Legible(s.key))
	}
	if err == nil {
		s.version = r.Version
		s.mayBeStored = false
	}
	return err
}
