package cli

import (
	"context"
	"errors"
	"fmt"

	"dht/client"
	"dht/client/bench"
	"dht/events"
)

// target is what is measured: the cluster first, then what it is compared with.
type target struct {
	name      string
	route     string
	about     string // what a reader must know to compare it
	store     bench.Store
	close     func() error // nil: nothing to do
	ephemeral bool         // with close, and its keys with it
}

// selfName is what the cluster is called beside others.
const selfName = "dht"

// startTargets starts what is to be measured. Whatever it returns is to be closed, though it fails.
func (a *App) startTargets(ctx context.Context, b benchmark, keys *bench.Keys) (list []target, err error) {
	if list, err = a.clusterTarget(ctx); err == nil && b.raw {
		var raw target
		raw, err = a.startRaw(ctx, keys)
		list = append(list, raw)
	}
	for _, name := range b.against {
		if err != nil {
			return list, err
		}
		var others []target
		others, err = a.startStores(ctx, name)
		list = append(list, others...)
	}
	return list, err
}

func (a *App) clusterTarget(ctx context.Context) ([]target, error) {
	c, err := a.Client(ctx)
	if err != nil {
		return nil, err
	}
	route, err := a.routeName(ctx, c)
	return []target{{name: selfName, route: route, store: bench.Cluster{Client: c}, close: c.Close}}, err
}

// closeAll closes the last first: it may use what the first has opened.
func closeAll(list []target) (err error) {
	for i := len(list) - 1; i >= 0; i-- {
		if list[i].close != nil {
			err = errors.Join(err, list[i].close())
		}
	}
	return err
}

// The routes that requests can go.
const (
	broadcast = string(client.RouteBroadcast)
	addressed = string(client.RouteAddressed)
	overTCP   = "tcp"
)

// routeName is how a client's requests go to the nodes.
func (a *App) routeName(ctx context.Context, c *client.Client) (string, error) {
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

// dialBus is a client whose connection others can use.
func (a *App) dialBus() (*bench.Bus, error) {
	config, err := a.LoadConfig()
	if err != nil {
		return nil, err
	}
	o, err := a.ClientOptions(config)
	if err != nil {
		return nil, err
	}
	if o.Conn, err = client.Dial(o); err != nil {
		return nil, err
	}
	c, err := client.Connect(o)
	if err != nil {
		o.Conn.Close()
		return nil, err
	}
	return &bench.Bus{Client: c, Conn: o.Conn, Subjects: events.NewSubjects(o.Prefix), Timeout: a.Timeout}, nil
}

// startRaw starts a process in the place of each node.
func (a *App) startRaw(ctx context.Context, keys *bench.Keys) (c target, err error) {
	bus, err := a.dialBus()
	if err != nil {
		return c, err
	}
	c.close = func() error { defer bus.Conn.Close(); return bus.Client.Close() }
	raw, responders, err := bench.NewRaw(ctx, bus, keys)
	if err != nil {
		return c, err
	}
	stops := []func() error{raw.Close, c.close}
	c = target{name: "raw", route: broadcast, store: raw, ephemeral: true, close: func() (err error) {
		for _, stop := range stops {
			err = errors.Join(err, stop())
		}
		return err
	}}
	c.about = fmt.Sprintf("the same messages, answered by %s that do nothing else, each at a node's NATS server",
		Count(len(responders), "process", "processes"))
	for _, r := range responders {
		_, stop, err := a.startChild(childTask{Respond: &r})
		if err != nil {
			return c, err
		}
		stops = append(stops, stop)
	}
	return c, raw.Meet(ctx, responders)
}
