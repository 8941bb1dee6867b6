package cli

import (
	"context"
	"errors"
	"fmt"

	"dht/client"
	"dht/client/bench"
	"dht/events"
)

// contender is what is measured: the cluster first, then what it is compared with.
type contender struct {
	name  string
	route string
	about string // what a reader must know to compare it
	store bench.Store
	close func() error // nil: nothing to do
	ends  bool         // with close, and its keys with it
}

// itself is what the cluster is called beside others.
const itself = "dht"

// contenders starts what is to be measured. Whatever it returns is to be closed, though it fails.
func (a *app) contenders(ctx context.Context, b benchmark, keys *bench.Keys) (list []contender, err error) {
	if list, err = a.cluster(ctx); err == nil && b.raw {
		var raw contender
		raw, err = a.startRaw(ctx, keys)
		list = append(list, raw)
	}
	for _, name := range b.against {
		if err != nil {
			return list, err
		}
		var others []contender
		others, err = a.otherStores(ctx, name)
		list = append(list, others...)
	}
	return list, err
}

func (a *app) cluster(ctx context.Context) ([]contender, error) {
	c, err := a.client(ctx)
	if err != nil {
		return nil, err
	}
	route, err := a.routeOf(ctx, c)
	return []contender{{name: itself, route: route, store: bench.Cluster{Client: c}, close: c.Close}}, err
}

// closeAll closes the last first: it may use what the first has opened.
func closeAll(list []contender) (err error) {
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

// routeOf is how a client's requests go to the nodes.
func (a *app) routeOf(ctx context.Context, c *client.Client) (string, error) {
	config, err := a.load()
	if err != nil {
		return "", err
	}
	o, err := a.clientOptions(config)
	if err != nil {
		return "", err
	}
	if a.tcp != "" || len(o.Servers) == 0 {
		return overTCP, nil
	}
	m, err := c.Map(ctx)
	if err != nil {
		return "", err
	}
	return string(c.RouteIn(m)), nil
}

// bus is a client whose connection others can use.
func (a *app) bus() (*bench.Bus, error) {
	config, err := a.load()
	if err != nil {
		return nil, err
	}
	o, err := a.clientOptions(config)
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
	return &bench.Bus{Client: c, Conn: o.Conn, Subjects: events.NewSubjects(o.Prefix), Timeout: a.timeout}, nil
}

// startRaw starts a process in the place of each node.
func (a *app) startRaw(ctx context.Context, keys *bench.Keys) (c contender, err error) {
	bus, err := a.bus()
	if err != nil {
		return c, err
	}
	c.close = func() error { defer bus.Conn.Close(); return bus.Client.Close() }
	raw, responders, err := bench.NewRaw(ctx, bus, keys)
	if err != nil {
		return c, err
	}
	stops := []func() error{raw.Close, c.close}
	c = contender{name: "raw", route: broadcast, store: raw, ends: true, close: func() (err error) {
		for _, stop := range stops {
			err = errors.Join(err, stop())
		}
		return err
	}}
	c.about = fmt.Sprintf("the same messages, answered by %s that do nothing else, each at a node's NATS server",
		counted(len(responders), "process", "processes"))
	for _, r := range responders {
		_, stop, err := a.child(work{Respond: &r})
		if err != nil {
			return c, err
		}
		stops = append(stops, stop)
	}
	return c, raw.Meet(ctx, responders)
}
