package cli

import (
	"bytes"
	"cmp"
	"context"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"dht/client/cli/shell"
	"dht/client/cli/term"
)

// complete returns the completions for the word before the cursor. Like the completion scripts, it gets them from
// cobra.
func (s *interpreter) complete(ctx context.Context, line string, cursor int) (head string, offers []string, tail string) {
	runes := []rune(line)
	head, tail = string(runes[:cursor]), string(runes[cursor:])
	words, begun, _ := shell.Split(head)
	args := []string{cobra.ShellCompNoDescRequestCmd}
	for _, w := range words {
		if w.From < begun.From && (w.Text != "dht" || len(args) > 1) {
			args = append(args, w.Text)
		}
	}
	var out bytes.Buffer
	a := s.lineApp()
	a.Out, a.Err = term.New(&out), term.New(io.Discard)
	if _, err := execute(ctx, a, s.lineRoot(a), append(args, begun.Text)); err != nil {
		return head, nil, tail
	}
	return head[:begun.From], parseCompletions(out.String(), begun.Text), tail
}

// parseCompletions parses cobra's response to a completion request: one completion per line, then a directive.
// Completions that finish a word get a trailing space.
func parseCompletions(answer, begun string) (offers []string) {
	lines := strings.Split(strings.TrimSpace(answer), "\n")
	last := len(lines) - 1
	number, _ := strconv.Atoi(strings.TrimPrefix(lines[last], ":"))
	directive, lines := cobra.ShellCompDirective(number), lines[:last]
	switch {
	case directive&cobra.ShellCompDirectiveFilterFileExt != 0:
		return fileCompletions(begun, func(name string) bool {
			return slices.Contains(lines, strings.TrimPrefix(filepath.Ext(name), "."))
		})
	case directive&cobra.ShellCompDirectiveFilterDirs != 0:
		return fileCompletions(begun, func(string) bool { return false })
	case directive&cobra.ShellCompDirectiveNoFileComp == 0 && len(lines) == 0:
		return fileCompletions(begun, func(string) bool { return true })
	}
	write := func(offer string) string { return offer }
	if slices.ContainsFunc(lines, func(offer string) bool { return !shell.IsPlain(offer) }) {
		write = shell.InQuotes // quote all, so that they keep a common prefix
	}
	for _, offer := range lines {
		if directive&cobra.ShellCompDirectiveNoSpace != 0 || strings.HasSuffix(offer, "=") {
			offers = append(offers, offer)
		} else {
			offers = append(offers, write(offer)+" ")
		}
	}
	return offers
}

// fileCompletions returns the directories, and the files accepted by wanted, whose path has the given prefix.
func fileCompletions(begun string, wanted func(name string) bool) (offers []string) {
	folder, _ := filepath.Split(begun)
	entries, _ := os.ReadDir(cmp.Or(folder, "."))
	for _, entry := range entries {
		path := folder + entry.Name()
		switch {
		case !strings.HasPrefix(path, begun):
		case entry.IsDir():
			offers = append(offers, path+string(filepath.Separator))
		case wanted(path):
			offers = append(offers, shell.Quoted(path)+" ")
		}
	}
	return offers
}
