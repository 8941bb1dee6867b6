package broker

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nkeys"
)

// settings holds the server's current options, for reloads.
type settings struct {
	mu       sync.Mutex // guards what follows
	opts     *server.Options
	diverted map[string]string // see [Broker.Divert]
}

// cloneHubs copies the options of each hub. A hub is a NATS server that this server dials as a leaf node.
func cloneHubs(hubs []*server.RemoteLeafOpts) []*server.RemoteLeafOpts {
	hubs = slices.Clone(hubs)
	for i, hub := range hubs {
		other := *hub
		hubs[i] = &other
	}
	return hubs
}

// change applies set to a copy of the options, and reloads the server.
func (b *Broker) change(set func(*server.Options)) error {
	s := b.settings
	s.mu.Lock()
	defer s.mu.Unlock()

	opts := s.opts.Clone()
	opts.LeafNode.Remotes = cloneHubs(opts.LeafNode.Remotes) // Clone shares them
	if opts.DontListen {
		opts.Port = server.RANDOM_PORT // the server has set it to 0, which a reload takes for a change to 4222
	}

	set(opts)
	if err := b.server.ReloadOptions(opts); err != nil {
		return fmt.Errorf("change the options of nats server %s: %w", opts.ServerName, err)
	}
	s.opts = opts
	return b.addMappings(s.diverted) // a reload removes them
}

// Divert delivers the messages that this server's clients and leaves publish on each key of subjects to the
// subscribers of its value instead. Both may have one wildcard "*". Each call replaces the last.
func (b *Broker) Divert(subjects map[string]string) error {
	s := b.settings
	s.mu.Lock()
	defer s.mu.Unlock()

	for from := range s.diverted {
		b.server.GlobalAccount().RemoveMapping(from)
	}
	s.diverted = maps.Clone(subjects)
	return b.addMappings(subjects)
}

func (b *Broker) addMappings(subjects map[string]string) error {
	for from, to := range subjects {
		if err := b.server.GlobalAccount().AddMapping(from, strings.Replace(to, "*", "{{wildcard(1)}}", 1)); err != nil {
			return fmt.Errorf("divert %s: %w", from, err)
		}
	}
	return nil
}

// keepUsers prevents a reload from disconnecting the users that [Options.Authenticate] has admitted. A reload normally
// disconnects every user that the server's options do not list. The server skips that check if it trusts an operator
// key, so keepUsers adds such a key and discards its private half.
//
// JetStream does not start with an operator key, so on a server with JetStream the users have to reconnect.
func keepUsers(opts *server.Options) error {
	if opts.JetStream {
		return nil
	}
	pair, err := nkeys.CreateOperator()
	if err != nil {
		return fmt.Errorf("generate a key: %w", err)
	}
	defer pair.Wipe()
	operator, err := pair.PublicKey()
	opts.TrustedKeys = []string{operator}
	return err
}
