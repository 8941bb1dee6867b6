package stream

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/dustin/go-humanize"
	"github.com/nats-io/nats.go/jetstream"

	"dht/events"
)

// This file finds or creates what a node needs in JetStream, and warns of settings that weaken it. The stream holds the
// node's journal. The lease bucket holds a key for each node, which determines the process that acts as that node; see
// [lease].

// Name returns the name of a node's stream or, if node is empty, of the cluster's lease bucket.
func Name(cluster, node string) string { return strings.TrimSuffix("dht_"+cluster+"_"+node, "_") }

// find looks up, or makes, the stream and the bucket of leases.
func (l *log) find(ctx context.Context) (err error) {
	ctx, cancel := context.WithTimeout(ctx, 2*ackWithin) // servers without a leader do not answer
	defer cancel()
	l.js, err = jetstream.New(l.options.Conn)
	if err != nil {
		return fmt.Errorf("reach JetStream: %w", err)
	}
	cluster, err := l.findStream(ctx)
	if err != nil {
		return fmt.Errorf("stream %s: %w", l.name, err)
	}
	if err := l.measure(ctx); err != nil {
		return err
	}
	l.lease, err = openLease(ctx, l.js, Name(cluster, ""), l.options)
	return err
}

// findStream finds or creates the node's stream, and returns the cluster part of its name. That part is CLUSTER or
// PREFIX_CLUSTER, where PREFIX begins the cluster's subjects. The longer form lets clusters of the same name share
// servers if their prefixes differ.
//
// An existing stream is this node's only if it captures the node's subject.
func (l *log) findStream(ctx context.Context) (cluster string, err error) {
	prefix := events.PrefixOf(l.records())
	plain := l.options.Owner.Cluster
	prefixed := prefix + "_" + plain

	switch ours, err := l.lookUp(ctx, prefixed); {
	case ours:
		return prefixed, nil
	case err == nil:
		return "", fmt.Errorf("%w: it does not capture the subject %s", events.ErrConfig, l.records())
	case !errors.Is(err, jetstream.ErrStreamNotFound):
		return "", err
	}

	forNewStream := prefixed
	switch ours, err := l.lookUp(ctx, plain); {
	case ours:
		return plain, nil
	case err == nil: // another cluster has the plain name
	case !errors.Is(err, jetstream.ErrStreamNotFound):
		return "", err
	case prefix == events.DefaultPrefix:
		forNewStream = plain
	}

	l.name = Name(forNewStream, l.options.Owner.Node)
	l.stream, err = l.js.CreateStream(ctx, jetstream.StreamConfig{
		Name:        l.name,
		Description: fmt.Sprintf("journal of %s", l.options.Owner),
		Subjects:    []string{l.records(), l.notes()},
		Storage:     jetstream.FileStorage,
		Replicas:    max(l.options.Replicas, 1),
		Discard:     jetstream.DiscardNew, // when full, refuse writes instead of dropping records
		AllowDirect: true,
		Duplicates:  2 * time.Minute,
	})
	return forNewStream, err
}

// lookUp sets l.name and l.stream to the node's stream under a cluster name, and reports whether that stream captures
// the node's subject.
func (l *log) lookUp(ctx context.Context, cluster string) (ours bool, err error) {
	l.name = Name(cluster, l.options.Owner.Node)
	l.stream, err = l.js.Stream(ctx, l.name)
	return err == nil && slices.ContainsFunc(l.stream.CachedInfo().Config.Subjects, l.captures), err
}

// captures reports whether a subject pattern matches the node's records subject.
func (l *log) captures(subject string) bool {
	pattern := strings.Split(subject, ".")
	tokens := strings.Split(l.records(), ".")
	for i, token := range pattern {
		if token == ">" {
			return i < len(tokens)
		}
		matches := i < len(tokens) && (token == "*" || token == tokens[i])
		if !matches {
			return false
		}
	}
	return len(pattern) == len(tokens)
}

// measure finds out how long messages, and so values, may be.
func (l *log) measure(ctx context.Context) error {
	info, err := l.stream.Info(ctx)
	if err != nil {
		return fmt.Errorf("look up stream %s: %w", l.name, err)
	}
	maxBytes := min(int(l.options.Conn.MaxPayload()), maxMessage)
	if limit := int(info.Config.MaxMsgSize); limit > 0 {
		maxBytes = min(maxBytes, limit)
	}
	l.largest = maxBytes - maxHeaderBytes
	if l.largest <= maxEntryOverhead {
		return fmt.Errorf("%w: the NATS servers limit messages to %d bytes", events.ErrConfig, maxBytes)
	}
	return nil
}

// records returns the subject of the journal's records.
func (l *log) records() string { return l.options.Subjects.Journal(l.options.Owner.Node) }

// notes returns the subject of the journal's metadata, which names the stream's owner.
func (l *log) notes() string { return l.options.Subjects.JournalOwner(l.options.Owner.Node) }

// checkConfig corrects the replica counts of the stream and the lease bucket, and logs each new weakness in the
// settings.
func (l *log) checkConfig(ctx context.Context, info *jetstream.StreamInfo) {
	why := weaknesses(&info.Config, &info.State)
	for _, of := range []jetstream.Stream{l.stream, l.lease.stream} {
		if err := l.replicate(ctx, of); err != nil {
			why = append(why, err.Error())
		}
	}
	for _, text := range why {
		if !slices.Contains(l.warned, text) {
			l.options.Log.Warn("the stream's settings weaken the guarantees", "stream", l.name, "why", text)
		}
	}
	l.warned = why
}

// replicate gives a stream as many replicas as it should have.
func (l *log) replicate(ctx context.Context, stream jetstream.Stream) error {
	config := stream.CachedInfo().Config
	want := l.options.Replicas
	if want == 0 || config.Replicas == want {
		return nil
	}
	config.Replicas = want
	if _, err := l.js.UpdateStream(ctx, config); err != nil {
		return fmt.Errorf("%s does not have %d replicas: %w", config.Name, want, err)
	}
	_, err := stream.Info(ctx) // refresh the cached info
	return err
}

// weaknesses lists the settings that may lose records or block writes.
func weaknesses(c *jetstream.StreamConfig, state *jetstream.StreamState) (list []string) {
	forgets := func(what string, limit any) {
		list = append(list, fmt.Sprintf("the servers delete records: %s is %v", what, limit))
	}
	if c.Storage == jetstream.MemoryStorage {
		list = append(list, "it uses memory storage: records are lost when the servers stop")
	}
	if c.PersistMode == jetstream.AsyncPersistMode {
		list = append(list, "persist_mode is async: it acknowledges writes before they are on disk")
	}
	if c.Replicas < 2 {
		list = append(list, "it has one replica: records are on a single server's disk")
	}
	if c.Retention != jetstream.LimitsPolicy {
		forgets("retention", c.Retention)
	}
	if c.MaxAge > 0 {
		forgets("max_age", c.MaxAge)
	}
	if c.MaxMsgsPerSubject > 0 && !(c.Discard == jetstream.DiscardNew && c.DiscardNewPerSubject) {
		forgets("max_msgs_per_subject", c.MaxMsgsPerSubject)
	}
	fills := func(what string, used uint64, limit int64, text func(uint64) string) {
		switch {
		case limit <= 0:
		case c.Discard == jetstream.DiscardOld:
			forgets(what, limit)
		case float64(used) > 0.8*float64(limit):
			list = append(list, fmt.Sprintf("%s of %s are in use (%s), and writes fail when it is full", text(used),
				text(uint64(limit)), what))
		}
	}
	fills("max_bytes", state.Bytes, c.MaxBytes, humanize.IBytes)
	fills("max_msgs", state.Msgs, c.MaxMsgs, func(n uint64) string { return fmt.Sprint(n) })
	if c.MaxMsgSize > 0 && c.MaxMsgSize < maxMessage {
		list = append(list, fmt.Sprintf("max_msg_size is %d: longer values are refused", c.MaxMsgSize))
	}
	return append(list, refusals(c)...)
}

// refusals lists the settings that prevent operations that the node needs.
func refusals(c *jetstream.StreamConfig) (list []string) {
	if c.DenyPurge {
		list = append(list, "purging is denied: it grows without bound")
	}
	if c.Sealed {
		list = append(list, "it is sealed: it accepts no writes")
	}
	if c.NoAck {
		list = append(list, "no_ack is true: confirming a write takes a second")
	}
	if c.MaxConsumers == 1 {
		list = append(list, "max_consumers is 1: a standby cannot run")
	}
	return list
}
