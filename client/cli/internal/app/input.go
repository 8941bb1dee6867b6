package app

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"os"
	"strings"
	"syscall"
	"unicode/utf8"

	"github.com/spf13/cobra"
	"golang.org/x/term"

	"dht/client/cli/shell"
	"dht/configs"
	"dht/events/textfile"
)

// Stdin is piped, and says what is read where a person types it.
func (a *App) Stdin(ctx context.Context, what string) io.Reader {
	if a.StdinIsTerminal() {
		a.Notef("reading %s from the terminal; Ctrl-D ends it", what)
	}
	return CancelableReader(ctx, a.OpenStdin)
}

func (a *App) OpenStdin() (io.ReadCloser, error) { return io.NopCloser(a.In), nil }

// CancelableReader reads what open opens until ctx ends. Nothing can end a read from a
// terminal or a pipe that has begun, nor its opening: the goroutine that waits in
// it ends with the process.
func CancelableReader(ctx context.Context, open func() (io.ReadCloser, error)) io.Reader {
	out, in := io.Pipe()
	context.AfterFunc(ctx, func() { in.CloseWithError(context.Cause(ctx)) })
	go func() {
		from, err := open()
		if err == nil {
			_, err = io.Copy(in, from)
			_ = from.Close()
		}
		in.CloseWithError(err)
	}()
	return out
}

// StdinIsTerminal reports whether a person types what is read.
func (a *App) StdinIsTerminal() bool {
	file, ok := a.In.(*os.File)
	return ok && term.IsTerminal(int(file.Fd()))
}

// OpenFile reads a file that somebody has named, which may be a pipe, until ctx
// ends.
func OpenFile(ctx context.Context, what, path string) (io.Reader, error) {
	info, err := os.Stat(path)
	if err == nil && info.IsDir() {
		err = syscall.EISDIR
	}
	if err != nil {
		return nil, fmt.Errorf("%s: %w", what, configs.InWords(path, err))
	}
	return CancelableReader(ctx, func() (io.ReadCloser, error) { return os.Open(path) }), nil
}

// CheckCurlyQuotes refuses a word that begins with a quote which is none here: text editors write “ for ".
func CheckCurlyQuotes(line string, words []shell.Word) error {
	for _, w := range words {
		if first, _ := utf8.DecodeRuneInString(line[w.From:]); strings.ContainsRune("“”„«‘", first) {
			return fmt.Errorf("%w%s; as a part of the text write it in quotes: %s", ErrUsage, textfile.Meant(first),
				shell.InQuotes(w.Text))
		}
	}
	return nil
}

// CanPrompt reports whether there is somebody at a terminal to ask.
func (a *App) CanPrompt() bool { return a.StdinIsTerminal() && a.Err.Live() && !a.JSON && !a.Quiet }

// Confirm waits for a line on the terminal.
func (a *App) Confirm(ctx context.Context, question string) (yes bool, err error) {
	fmt.Fprint(a.Err, question)
	if a.answers == nil { // one for all questions: the first would go on reading
		a.answers = bufio.NewReader(CancelableReader(ctx, a.OpenStdin))
	}
	line, err := a.answers.ReadString('\n')
	if ctx.Err() != nil {
		return false, context.Cause(ctx)
	}
	if err != nil {
		fmt.Fprintln(a.Err) // Ctrl-D leaves the question's line open
	}
	word := strings.ToLower(strings.TrimSpace(line))
	return word == "y" || word == "yes", nil
}

// RegisterEncoding lets people say what a text is in that does not say it itself.
func RegisterEncoding(cmd *cobra.Command, encoding *string) {
	cmd.Flags().StringVar(encoding, "encoding", "", "the text is in `ENCODING`, as in windows-1252; UTF-8 and UTF-16 are known")
}
