//go:build unix

package chaos_test

import (
	"cmp"
	"crypto/rand"
	"fmt"
	"net"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"dht/nodes/nodetest/hosts"
	"dht/nodes/nodetest/needs"
	"dht/nodes/redis/redistest"
)

const (
	visitInterval = 500 * time.Millisecond
	sitePages     = 30
	siteSessions  = 200
)

// website is a Redis application that uses a household's cluster throughout its life. It keeps sessions with TTLs, a
// counter per page and a growing sorted set in database 0, and cached pages without TTLs in database 2. Its requests
// may fail during an event, but what was acknowledged must last.
type website struct {
	host   *hosts.Host
	access atomic.Pointer[siteAccess]

	mu        sync.Mutex // held during a visit
	attempted int        // visits
	views     [sitePages]tally
	visitors  tally
	err       error // the first wrong count
}

// siteAccess is how a website reaches the cluster.
type siteAccess struct {
	credentials
	nodes []*hosts.Host
}

// tally bounds a number that grows by one with each write.
type tally struct{ acknowledged, sent int }

// startWebsite runs a website on the laptop until the test ends.
func (h *household) startWebsite() {
	h.website = &website{host: h.laptop.Host}
	h.checkWebsite()

	var running sync.WaitGroup
	h.t.Cleanup(running.Wait)
	running.Go(func() {
		for pause(h.t.Context(), visitInterval) {
			_ = h.website.visit() // a node may be down
		}
	})
}

// checkWebsite gives the website the current CA and machines, and checks that it works and has seen no wrong count.
func (h *household) checkWebsite() {
	h.t.Helper()
	login, err := credentialsOf(filepath.Join(h.laptop.dir, ".config", "dht"))
	if err != nil {
		h.fail(err)
	}
	access := &siteAccess{credentials: login}
	for _, d := range h.listening(nil) {
		access.nodes = append(access.nodes, d.Host)
	}
	h.website.access.Store(access)

	if !needs.Poll(startTimeout, func() bool {
		err = h.website.visit()
		return err == nil
	}) {
		h.fail(fmt.Errorf("the website does not work: %w", err))
	}

	h.website.mu.Lock()
	defer h.website.mu.Unlock()
	if h.website.err != nil {
		h.fail(h.website.err)
	}
	h.logf("the website has counted %d of %d visits", h.website.visitors.acknowledged, h.website.attempted)
}

// visit sends the commands for one page view as a pipeline, through the next node.
func (w *website) visit() error {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.attempted++
	n, page := w.attempted, w.attempted%sitePages

	access := w.access.Load()
	node := access.nodes[n%len(access.nodes)]
	var conn net.Conn
	if err := w.host.Do(func() (err error) {
		conn, err = access.dial(node.Addr().String() + ":7401")
		return err
	}); err != nil {
		return err
	}
	defer conn.Close()

	w.views[page].sent++
	w.visitors.sent++
	session := fmt.Sprint("sess:", n%siteSessions)
	replies, err := redistest.Pipeline(conn,
		[]string{"ZADD", "visitors", strconv.Itoa(n), rand.Text()},
		[]string{"ZCARD", "visitors"},
		[]string{"INCR", fmt.Sprint("views:", page)},
		[]string{"SET", session, randomText(200), "EX", "60"},
		[]string{"HSET", session + ":seen", "page", strconv.Itoa(page)},
		[]string{"HINCRBY", session + ":seen", "visits", "1"},
		[]string{"EXPIRE", session + ":seen", "60"},
		[]string{"SELECT", "2"},
		[]string{"SET", fmt.Sprint("page:", page), randomText(4000)},
	)

	if len(replies) > 1 && replies[0].Err == nil {
		w.count("visitors", &w.visitors, replies[1])
	}
	if len(replies) > 2 {
		w.count(fmt.Sprint("views:", page), &w.views[page], replies[2])
	}
	for _, reply := range replies {
		err = cmp.Or(err, reply.Err)
	}
	return err
}

// count checks the total that a reply reports after an increment.
func (w *website) count(key string, t *tally, reply redistest.Reply) {
	if reply.Err != nil {
		return
	}

	total, _ := strconv.Atoi(reply.Values[0]) // zero is always wrong
	wrong := total <= t.acknowledged || total > t.sent
	if wrong && w.err == nil {
		w.err = fmt.Errorf("the website's %s counts %q, want %d to %d", key, reply.Values, t.acknowledged+1, t.sent)
	}
	t.acknowledged = total
}

func randomText(size int) string {
	var text strings.Builder
	for text.Len() < size {
		text.WriteString(rand.Text())
	}
	return text.String()[:size]
}
