package stream

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"dht/events"
	"dht/nodes/store"
)

// One process at a time holds the lease on a node's stream. A standby is another process that waits to take it over. A
// standby announces itself with a key in the bucket of the lease, which expires unless it is written again. The active
// process watches those keys, and polls the stream, to report both in [Journal.Status].

const (
	// announceEvery is the interval of a standby's announcements, and announcedFor their TTL.
	announceEvery = 2 * time.Second
	announcedFor  = 3 * announceEvery
	// statusEvery is the interval at which the stream's status is polled.
	statusEvery = 5 * time.Second
	// silentFor is the inactivity after which a replica counts as lagging. Replicas send a heartbeat every second.
	silentFor = 5 * time.Second
)

// standbyKey returns the key of a standby's announcement.
func standbyKey(node, id string) string { return node + ".standby." + id }

// announce registers this process as a standby.
func (l *lease) announce(ctx context.Context) error {
	_, err := l.put(ctx, standbyKey(l.key, l.self.ID), l.self, jetstream.WithMsgTTL(announcedFor))
	return err
}

// watch keeps [Journal.Status] up to date until ctx is done.
func (l *log) watch(ctx context.Context) {
	standby := map[string]string{}
	var news <-chan jetstream.KeyValueEntry
	ask := time.NewTicker(statusEvery)
	defer ask.Stop()
	for {
		if news == nil {
			if w, err := l.lease.bucket.Watch(ctx, standbyKey(l.lease.key, "*")); err == nil {
				news = w.Updates()
			}
		}

		l.status.Store(l.fetchStatus(ctx, standby))
		l.checkConfig(ctx, l.stream.CachedInfo())
		select {
		case entry, open := <-news:
			if !open {
				news = nil
			}
			trackStandby(standby, entry)
		case <-ask.C:
		case <-ctx.Done():
			return
		}
	}
}

// trackStandby applies an announcement, or its removal, to standby.
func trackStandby(standby map[string]string, entry jetstream.KeyValueEntry) {
	var h Holder
	switch {
	case entry == nil: // end of the initial values
	case entry.Operation() != jetstream.KeyValuePut:
		delete(standby, entry.Key())
	case json.Unmarshal(entry.Value(), &h) == nil:
		standby[entry.Key()] = h.String()
	}
}

// fetchStatus fetches the stream's status, and detects a purge by another program.
func (l *log) fetchStatus(ctx context.Context, standby map[string]string) *events.Stream {
	s := &events.Stream{Name: l.name, Active: l.lease.self.String()}
	for key, who := range standby {
		if key != standbyKey(l.lease.key, l.lease.self.ID) { // skip this process's own old announcement
			s.Standby = append(s.Standby, who)
		}
	}
	slices.Sort(s.Standby)

	ctx, cancel := context.WithTimeout(ctx, ackWithin)
	defer cancel()
	info, err := l.stream.Info(ctx)
	if err != nil {
		return s
	}
	// This process raises l.first before each of its own purges. So if the stream begins after l.first, someone else
	// has purged it. The node's previous process may have done that late, but it would not remove the message at
	// openedAt, the first that this process wrote. If that message is gone too, it was another program.
	if first := info.State.FirstSeq; first > l.first.Load() && first > l.openedAt {
		gone := fmt.Errorf("%w: stream %s was purged by another program", store.ErrGone, l.name)
		l.gone.Store(&gone)
	}

	s.Bytes = info.State.Bytes
	s.Replicas = info.Config.Replicas
	if info.Cluster == nil { // a server alone
		s.Leader = l.options.Conn.ConnectedServerName()
		return s
	}
	s.Leader = info.Cluster.Leader
	for _, r := range info.Cluster.Replicas {
		if r.Offline || !r.Current || r.Active > silentFor {
			s.Behind = append(s.Behind, strings.TrimSpace(r.Name))
		}
	}
	return s
}

// Status returns the state of the stream and its standbys. It may be a few seconds old.
func (j *Journal) Status() *events.Stream { return j.log.status.Load() }
