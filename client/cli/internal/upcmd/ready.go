package upcmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"dht/client"
	"dht/client/cli/internal/app"
)

// announceReady says, once every node of list answers that was started since began,
// what to type next; or, when running ends before, that it did not come to that.
func announceReady(ctx, running context.Context, a *app.App, list []process, began time.Time) {
	if !slices.ContainsFunc(list, func(p process) bool { return p.node() != "" }) {
		return
	}
	for !allReady(a, running, list, began) {
		select {
		case <-running.Done():
			if ctx.Err() == nil {
				a.Notef("\n%s  A process has ended before; its last line above says why.\n", a.Err.Bad("Not ready."))
			}
			return
		case <-time.After(100 * time.Millisecond):
		}
	}
	// One write, so that no line of a node comes in between.
	text := fmt.Sprintf("%s  Try, in another terminal:  %s\n",
		a.Err.Good("Ready."), a.Err.Bold(a.CommandLine("dht put greeting hello")))
	if page := webUIURL(a, list); page != "" {
		text += fmt.Sprintf("        Or look at it in a browser:  %s\n", a.Err.Bold(page))
	}
	a.Notef("\n%s", text)
}

// webUIURL is where a browser finds the first of the nodes that has one.
func webUIURL(a *app.App, list []process) string {
	config, err := a.LoadConfig()
	if err != nil {
		return ""
	}
	for _, p := range list {
		if n, err := config.Node(p.node()); err == nil && n.HTTP != "" {
			return config.PageURL(cmp.Or(n.Reached().HTTP, n.HTTP))
		}
	}
	return ""
}

// allReady reports whether all of list's nodes answer, and running has not ended.
func allReady(a *app.App, running context.Context, list []process, began time.Time) bool {
	c, err := a.ClientWithFallback(running)
	if err != nil {
		return false
	}
	defer c.Close()
	status, err := c.Status(running)
	up := map[string]bool{"": true} // a process that is no node
	for _, n := range status {
		up[n.Name] = n.Up && n.Info.Unready == "" && !startedBefore(n, began)
	}
	missing := slices.ContainsFunc(list, func(p process) bool { return !up[p.node()] })
	return err == nil && !missing && running.Err() == nil
}

// startedBefore reports whether a node was up already when we began: another process.
func startedBefore(n client.NodeStatus, began time.Time) bool {
	return n.Up && time.Duration(n.Info.UptimeMS)*time.Millisecond > time.Since(began)
}

// foreignNodes names the nodes of list that answer from other processes.
func foreignNodes(ctx context.Context, a *app.App, list []process, began time.Time) (names []string) {
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	c, err := a.ClientWithFallback(ctx)
	if err != nil {
		return nil
	}
	defer c.Close()
	status, _ := c.Status(ctx)
	for _, n := range status {
		if startedBefore(n, began) && slices.ContainsFunc(list, func(p process) bool { return p.node() == n.Name }) {
			names = append(names, n.Name)
		}
	}
	return names
}

// alreadyRunningError says that nodes answer which up did not start, when they do.
func alreadyRunningError(ctx context.Context, a *app.App, list []process, began time.Time) error {
	names := foreignNodes(ctx, a, list, began)
	if len(names) == 0 {
		return nil
	}
	return errors.New(strings.Join(names, ", ") + " answered before: other processes run the cluster already, and " +
		a.CommandLine("dht status") + " shows them")
}
