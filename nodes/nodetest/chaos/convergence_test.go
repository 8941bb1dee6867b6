//go:build unix

package chaos_test

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"dht/configs/certs"
	"dht/events"
	"dht/nodes/placement"
	"dht/nodes/reconcile"
	"dht/nodes/redis/redistest"
	"dht/nodes/tcp/mux"
)

// awaitConvergence waits until each record is on exactly its owners, in the same version, and dht status reports no
// fault.
func (c *cluster) awaitConvergence(within time.Duration) {
	c.t.Helper()
	begun, why, output := time.Now(), "", ""
	m, err := c.client().Map(c.t.Context())
	if err != nil {
		c.t.Fatal(err)
	}
	l := lister{cluster: c}
	defer l.close()
	if !eventually(c.t, within, func(ctx context.Context) bool {
		now := l.divergence(m)
		if ctx.Err() == nil { // otherwise it only reports the timeout
			why = now
		}
		return now == ""
	}) {
		c.t.Errorf("after %v: %s", within, why)
	}
	c.t.Logf("all copies converged after %v", time.Since(begun).Round(time.Millisecond))
	if !eventually(c.t, within, func(context.Context) bool {
		output, _, err = c.dht("status")
		for line := range strings.Lines(output) {
			expected := c.hasOldNodes && strings.Contains(line, "an older release than")
			isProblem := strings.HasPrefix(line, "- ") || strings.Contains(line, "is leaving the cluster")
			if isProblem && !expected {
				return false
			}
		}
		return err == nil && strings.HasPrefix(output, "All keys are available")
	}) {
		c.t.Errorf("dht status finds faults: %v\n%s", err, output)
	}
}

// divergence describes a record that is misplaced or whose copies differ, or returns "". An owner may lack a tombstone
// that hides nothing there, once it no longer accepts writes that old.
func (l *lister) divergence(m *placement.Map) string {
	versionsByKey := map[string]map[string]events.Version{} // by key and node
	deleted := map[string]bool{}
	for i := range nodes { // including those that have left
		node := name(i)
		for _, owner := range m.Names(nil) {
			records, err := l.recordsOf(i, owner)
			if err != nil {
				l.close()
				return fmt.Sprintf("%s does not list its records: %v", node, err)
			}
			for _, r := range records {
				if versionsByKey[string(r.Key)] == nil {
					versionsByKey[string(r.Key)] = map[string]events.Version{}
				}
				versionsByKey[string(r.Key)][node] = r.Version
				deleted[string(r.Key)] = r.Deleted
			}
		}
	}
	for key, byNode := range versionsByKey {
		owners := m.Names(m.Owners([]byte(key), nil))
		versions := slices.Collect(maps.Values(byNode))
		wrong := len(byNode) != len(owners) && !deleted[key]
		for node, version := range byNode {
			wrong = wrong || !slices.Contains(owners, node) || version != versions[0]
		}
		if wrong {
			return fmt.Sprintf("%s belongs to %v, and is on %v", key, owners, byNode)
		}
	}
	return ""
}

// lister requests the records of nodes over TCP, as a peer does.
type lister struct {
	*cluster
	conns [nodes]net.Conn // nil until connected
}

func (l *lister) close() {
	for i, conn := range l.conns {
		if conn != nil {
			_ = conn.Close()
		}
		l.conns[i] = nil
	}
}

// greet connects to node i, posing as the next node.
func (l *lister) greet(i int) (err error) {
	other := (i + 1) % nodes
	k := credentials{}
	if l.credentials.tls != nil {
		files, err := certs.Open(filepath.Join(filepath.Dir(l.files[other]), "tls"), name(other))
		if err != nil {
			return err
		}
		k.tls = files.Client()
	}
	if l.conns[i], err = k.dial(l.addr(tcp, i, i)); err != nil {
		l.conns[i] = nil
		return err
	}
	hello := mux.Hello{Cluster: "chaos", Node: name(other), To: name(i)}
	_, err = hello.Greet(l.conns[i])
	return err
}

// recordsOf returns the records on node i of the keys that belong to owner.
func (l *lister) recordsOf(i int, owner string) (records []reconcile.Entry, err error) {
	if l.conns[i] == nil {
		if err := l.greet(i); err != nil {
			return nil, err
		}
	}

	next := reconcile.Request{Kind: reconcile.List, Misplaced: true, Bytes: 256 << 10}
	for {
		page, err := pageOf(l.conns[i], events.Request{To: owner, Value: next.Encode()})
		if err != nil {
			return nil, err
		}
		records = append(records, page.Entries...)
		if !page.More {
			return records, nil
		}
		next.After = page.End
	}
}

// pageOf returns one page of records.
func pageOf(conn net.Conn, r events.Request) (*reconcile.Reply, error) {
	_ = conn.SetDeadline(time.Now().Add(requestTimeout))
	reply, err := redistest.RequestNumbered(conn, events.OpDigest, events.AppendRequests(nil, r))
	if err != nil {
		return nil, err
	}

	var a events.Answer
	if _, err := events.NextAnswer(reply, &a); err != nil || a.Code != "" {
		return nil, fmt.Errorf("unexpected reply %.200q", reply)
	}
	page, err := reconcile.DecodeReply(a.Value)
	if err == nil && page.Declined {
		return nil, errors.New("the listing is declined")
	}
	return page, err
}
