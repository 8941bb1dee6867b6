package app

import (
	"context"
	"slices"
	"strings"
	"sync"
	"time"
	"unicode"

	"github.com/spf13/cobra"

	"dht/client"
)

// Completion waits for the cluster no longer than people do for Tab, and shows
// no more keys than they read.
const (
	completionTimeout = 200 * time.Millisecond
	maxCompletedKeys  = 100
)

// CompleteFirst completes the first argument, and offers nothing for others.
func CompleteFirst(complete cobra.CompletionFunc) cobra.CompletionFunc {
	return func(cmd *cobra.Command, args []string, begun string) ([]cobra.Completion, cobra.ShellCompDirective) {
		if len(args) > 0 {
			return nil, cobra.ShellCompDirectiveNoFileComp
		}
		return complete(cmd, args, begun)
	}
}

// CompleteFile offers files whose names end in one of the extensions.
func CompleteFile(extensions ...string) cobra.CompletionFunc {
	return cobra.FixedCompletions(extensions, cobra.ShellCompDirectiveFilterFileExt)
}

// CompleteNode offers the nodes of the cluster that answers, or of the cluster
// file when none does.
func (a *App) CompleteNode(cmd *cobra.Command, _ []string, begun string) ([]cobra.Completion, cobra.ShellCompDirective) {
	ctx, cancel := context.WithTimeout(cmd.Context(), completionTimeout)
	defer cancel()
	if c, err := a.completionClient(ctx); err == nil {
		defer c.Close()
		if m, err := c.Map(ctx); err == nil {
			var names []cobra.Completion
			for _, n := range m.Cluster().Nodes {
				names = append(names, cobra.CompletionWithDesc(n.Name, n.Rule))
			}
			return FilterPrefix(names, begun), KeepOrder
		}
	}
	return a.CompleteConfigNode(cmd, nil, begun)
}

const KeepOrder = cobra.ShellCompDirectiveNoFileComp | cobra.ShellCompDirectiveKeepOrder

// CompleteConfigNode offers the nodes of the cluster file: those that can be
// started from it.
func (a *App) CompleteConfigNode(_ *cobra.Command, _ []string, begun string) (names []cobra.Completion, _ cobra.ShellCompDirective) {
	config, err := a.LoadConfig()
	if err != nil {
		return cobra.AppendActiveHelp(nil, err.Error()), cobra.ShellCompDirectiveNoFileComp
	}
	for _, n := range config.Nodes {
		names = append(names, cobra.CompletionWithDesc(n.Name, n.Rule))
	}
	return FilterPrefix(names, begun), KeepOrder
}

// CompleteKey offers keys that can be typed.
func (a *App) CompleteKey(cmd *cobra.Command, _ []string, begun string) ([]cobra.Completion, cobra.ShellCompDirective) {
	ctx, cancel := context.WithTimeout(cmd.Context(), completionTimeout)
	defer cancel()
	c, err := a.completionClient(ctx)
	if err != nil {
		return nil, cobra.ShellCompDirectiveNoFileComp
	}
	defer c.Close()
	m, err := c.Map(ctx)
	if err != nil {
		return nil, cobra.ShellCompDirectiveNoFileComp
	}
	found := make([][]cobra.Completion, m.Len())
	var asking sync.WaitGroup // all at once: one may be silent
	for i, node := range m.Names(nil) {
		asking.Go(func() { found[i] = keyCompletions(ctx, c, node, begun) })
	}
	asking.Wait()
	keys := slices.Concat(found...)
	slices.Sort(keys)
	return slices.Compact(keys), cobra.ShellCompDirectiveNoFileComp
}

// keyCompletions are keys of one node that begin so.
func keyCompletions(ctx context.Context, c *client.Client, node, begun string) (keys []cobra.Completion) {
	for k, err := range c.Keys(ctx, node, []byte(begun)) {
		if err == nil && isCompletable(string(k.Key)) {
			keys = append(keys, cobra.CompletionWithDesc(string(k.Key), k.Node))
		}
		if len(keys) == maxCompletedKeys {
			break
		}
	}
	return keys
}

// completionClient is client, for those who have no time.
func (a *App) completionClient(ctx context.Context) (*client.Client, error) {
	hasty := a.Flags
	hasty.Timeout, hasty.OnClusterName = completionTimeout, nil
	return hasty.Client(ctx)
}

// isCompletable reports whether the shells' completion can carry a key.
func isCompletable(key string) bool {
	for _, r := range key {
		if !unicode.IsPrint(r) || r == unicode.ReplacementChar {
			return false
		}
	}
	return key == strings.TrimSpace(key) && !strings.HasPrefix(key, "-")
}

func FilterPrefix(all []cobra.Completion, begun string) []cobra.Completion {
	return slices.DeleteFunc(all, func(c cobra.Completion) bool { return !strings.HasPrefix(c, begun) })
}
