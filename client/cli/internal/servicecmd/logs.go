package servicecmd

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"os/exec"
	"strconv"

	"dht/client/cli/internal/app"
)

const (
	defaultLogLines = 50
	maxLogLine      = 1 << 20
)

// logCommand returns the command that prints the last lines of a service's log, and optionally those that follow.
type logCommand func(lines uint, follow bool) []string

// journalLog reads the systemd journal of the unit that the arguments select.
func journalLog(unit ...string) logCommand {
	return func(lines uint, follow bool) []string {
		args := append([]string{"journalctl", "--quiet", "--output=cat", "--all", fmt.Sprint("--lines=", lines)}, unit...)
		if follow {
			args = append(args, "--follow")
		}
		return args
	}
}

func fileLog(path string) logCommand {
	return func(lines uint, follow bool) []string {
		args := []string{"tail", "-n", strconv.FormatUint(uint64(lines), 10)}
		if follow {
			args = append(args, "-F")
		}
		return append(args, path)
	}
}

func logs(ctx context.Context, a *app.App, o options) error {
	_, p, err := prepareInstalled(ctx, a, o)
	if err != nil {
		return err
	}
	if o.follow {
		var stop context.CancelFunc
		ctx, stop = a.Out.WhileRead(ctx)
		defer stop()
	}

	printLine := a.LogPrinter(a.Out)
	empty := true
	err = readLog(ctx, p.log(o.lines, o.follow), func(line []byte) error {
		empty = false
		return printLine(line)
	}, a.Err)
	if o.follow && ctx.Err() != nil { // an interrupt is the normal end
		return nil
	}
	if err == nil && empty && o.lines > 0 {
		a.Notef("The log is empty, or this user may not read it.")
	}
	return err
}

// readLog runs a [logCommand], and calls each for every line of its output.
func readLog(ctx context.Context, args []string, each func(line []byte) error, stderr io.Writer) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()

	cmd := exec.CommandContext(ctx, args[0], args[1:]...)
	cmd.Stderr = stderr
	out, err := cmd.StdoutPipe()
	if err != nil {
		return err
	}
	if err := cmd.Start(); err != nil {
		return fmt.Errorf("read the log: %w", err)
	}

	lines := bufio.NewScanner(out)
	lines.Buffer(nil, maxLogLine)
	for err == nil && lines.Scan() {
		err = each(lines.Bytes())
	}
	if err := errors.Join(err, lines.Err()); err != nil {
		cancel()
		_ = cmd.Wait() // it was killed
		return err
	}

	if err := cmd.Wait(); err != nil {
		return fmt.Errorf("read the log with %s: %w", args[0], err)
	}
	return nil
}
