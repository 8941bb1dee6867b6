package benchcmd

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"dht/client"
	"dht/client/bench"
	"dht/client/cli/internal/app"
	"dht/configs"
	"dht/events"
)

// target is a store to measure. In a list the cluster comes first, and the others are compared with it.
type target struct {
	name      string
	route     string
	about     string // what a reader needs to know for a fair comparison
	store     bench.Store
	close     func() error // may be nil
	ephemeral bool         // its keys need no separate cleanup
}

// selfName is the cluster's name in a comparison.
const selfName = "dht"

// startTargets starts all targets. The caller must close the returned ones even if there is an error.
func startTargets(ctx context.Context, a *app.App, b benchmark, keys *bench.Keys) (list []target, err error) {
	if list, err = clusterTarget(ctx, a); err == nil && b.raw {
		var raw target
		raw, err = startRaw(ctx, a, keys)
		list = append(list, raw)
	}

	for _, name := range b.against {
		if err != nil {
			return list, err
		}
		var others []target
		others, err = startStores(ctx, a, name)
		list = append(list, others...)
	}
	return list, err
}

func clusterTarget(ctx context.Context, a *app.App) ([]target, error) {
	c, err := a.Client(ctx)
	if err != nil {
		return nil, err
	}
	route, err := routeName(ctx, a, c)
	return []target{{name: selfName, route: route, store: bench.Cluster{Client: c}, close: c.Close}}, err
}

// closeAll closes the targets in reverse order, because later ones may depend on earlier ones.
func closeAll(list []target) (err error) {
	for _, t := range slices.Backward(list) {
		if t.close != nil {
			err = errors.Join(err, t.close())
		}
	}
	return err
}

// Route names, as shown in the results.
const (
	broadcast = string(client.RouteBroadcast)
	addressed = string(client.RouteAddressed)
	overTCP   = "tcp"
)

// routeName returns the route that the requests of c take.
func routeName(ctx context.Context, a *app.App, c *client.Client) (string, error) {
	config, err := a.LoadConfig()
	if err != nil {
		return "", err
	}
	o, err := a.ClientOptions(config)
	if err != nil {
		return "", err
	}

	if a.TCP != "" || len(o.Servers) == 0 {
		return overTCP, nil
	}
	m, err := c.Map(ctx)
	if err != nil {
		return "", err
	}
	return string(c.RouteIn(m)), nil
}

// dialBus connects a client to the cluster's NATS servers, and exposes its connection.
func dialBus(ctx context.Context, a *app.App) (*bench.Bus, error) {
	o, err := app.Dial(ctx, &a.Flags, func(ctx context.Context, _ *configs.Config, o client.Options) (
		_ client.Options, err error) {
		o.Conn, err = client.DialContext(ctx, o)
		return o, err
	})
	if err != nil {
		return nil, err
	}
	c, err := client.Connect(o)
	if err != nil {
		o.Conn.Close()
		return nil, err
	}
	return &bench.Bus{Client: c, Conn: o.Conn, Subjects: events.NewSubjects(o.Prefix), Timeout: a.Timeout}, nil
}

// startRaw starts the target of --raw, which measures NATS alone: one process for each node replies without doing any
// work. See [bench.Raw].
func startRaw(ctx context.Context, a *app.App, keys *bench.Keys) (c target, err error) {
	bus, err := dialBus(ctx, a)
	if err != nil {
		return c, err
	}
	c.close = func() error {
		defer bus.Conn.Close()
		return bus.Client.Close()
	}

	raw, responders, err := bench.NewRaw(ctx, bus, keys)
	if err != nil {
		return c, err
	}

	// close sees the later additions to stops, so it also ends the children that were started before a failure.
	stops := []func() error{raw.Close, c.close}
	c = target{name: "raw", route: broadcast, store: raw, ephemeral: true, close: func() (err error) {
		for _, stop := range stops {
			err = errors.Join(err, stop())
		}
		return err
	}}
	c.about = fmt.Sprintf("the same messages, answered by %s that do nothing else, each at a node's NATS server",
		app.Count(len(responders), "process", "processes"))

	for _, r := range responders {
		_, stop, err := startChild(a, childTask{Respond: &r})
		if err != nil {
			return c, err
		}
		stops = append(stops, stop)
	}
	return c, raw.Meet(ctx, responders)
}
