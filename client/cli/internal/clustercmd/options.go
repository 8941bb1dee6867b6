package clustercmd

import (
	"cmp"
	"context"
	"slices"
	"time"

	"dht/client"
	"dht/client/cli/internal/app"
	"dht/configs"
	"dht/events"
	"dht/nodes/settings"
)

// option is a key of the cluster file that dht apply spreads with the settings, not with the map. Zero means off.
type option struct {
	key      settings.Option
	field    func(*configs.Config) *time.Duration
	reported func(*events.Info) (ms int64, supported bool) // the value that a node uses
	warning  string                                        // shown before it is turned off
}

var options = []option{{
	key:      settings.HealAfter,
	field:    func(c *configs.Config) *time.Duration { return &c.HealAfter },
	reported: func(i *events.Info) (int64, bool) { return i.Healing.AfterMS, true },
}, {
	key:      settings.History,
	field:    func(c *configs.Config) *time.Duration { return &c.History },
	reported: func(i *events.Info) (int64, bool) { return i.History.KeepMS, i.History.Supported },
	warning:  "This deletes the history on all nodes.",
}}

func (o option) text(d time.Duration) string {
	if d == 0 || o.key == settings.History {
		return configs.FormatHistory(d)
	}
	return d.String()
}

// differing returns the running nodes that do not use the value in file, and the value of one of them.
func (o option) differing(file *configs.Config, nodes []client.NodeStatus) (names []string, other time.Duration) {
	for _, n := range nodes {
		if ms, supported := o.reported(&n.Info); n.Up && supported && ms != o.field(file).Milliseconds() {
			names, other = append(names, n.Name), time.Duration(ms)*time.Millisecond
		}
	}
	return names, other
}

// unsupported returns the running nodes whose release does not know the option.
func (o option) unsupported(nodes []client.NodeStatus) (names []string) {
	for _, n := range nodes {
		if _, supported := o.reported(&n.Info); n.Up && !supported {
			names = append(names, n.Name)
		}
	}
	return names
}

// useLiveOptions gives c the value of each option that most running nodes use.
func useLiveOptions(c *configs.Config, nodes []client.NodeStatus) {
	for _, o := range options {
		if names, other := o.differing(c, nodes); 2*len(names) > len(app.NodeAddresses(nodes))-len(o.unsupported(nodes)) {
			*o.field(c) = other
		}
	}
}

// previewOptions shows and returns the options that file would change. file may be nil.
func previewOptions(a *app.App, file *configs.Config, nodes []client.NodeStatus) (changed []option) {
	if file == nil {
		return nil
	}
	for _, o := range options {
		if names, other := o.differing(file, nodes); len(names) > 0 {
			changed = append(changed, o)
			a.Notef("%s = %s", o.key, transition(o.text(other), o.text(*o.field(file))))
			if *o.field(file) == 0 && o.warning != "" {
				a.Notef("%s To prevent that, write %s = %q in the file.", o.warning, o.key, o.text(other))
			}
		}
		if older := o.unsupported(nodes); len(older) > 0 && *o.field(file) != 0 {
			a.Notef("%s has no effect on %s before an upgrade.", o.key, app.JoinNames(older))
		}
	}
	return changed
}

// spreadOptions sends the values in file of the changed options to all nodes.
func spreadOptions(ctx context.Context, a *app.App, c *client.Client, file *configs.Config, changed []option) error {
	if len(changed) == 0 {
		return nil
	}
	missed, err := app.SpreadSettings(ctx, c, func(s *settings.Store) (err error) {
		for _, o := range changed {
			err = cmp.Or(err, s.SetDuration(o.key, *o.field(file)))
		}
		return err
	})
	if err != nil {
		return err
	}
	nodes, _ := c.Status(ctx) // only for the report
	for _, o := range changed {
		if o.key == settings.History && file.History > 0 {
			_, _ = c.Checkpoint(ctx) // waits until history has begun
		}
		a.Notef("Changed %s.", o.key)
		names, _ := o.differing(file, nodes)
		missed = append(missed, names...)
	}
	if slices.Sort(missed); len(missed) > 0 {
		a.Notef("Not yet used by %s: a node gets the change when it is back, or once it is upgraded.",
			app.JoinNames(slices.Compact(missed)))
	}
	return nil
}
