package tcp

import (
	"sync"
	"sync/atomic"

	"dht/nodes/access"
)

// feed writes to a client what others give it. Whoever does never waits.
type feed struct {
	session      *session
	user         *access.User    // who asked; nil where there are no users
	usersChanged <-chan struct{} // closed when user may have been removed
	ended        chan struct{}   // closed when nothing more is written
	wake         chan struct{}   // holds a token while there is something to write

	mu     sync.Mutex // guards what follows
	unread []byte
	closed bool
}

// maxFed is how many bytes may wait in all feeds together.
const maxFed = 128 << 20

func newFeed(s *session) feed {
	return feed{session: s, user: s.user, usersChanged: s.usersChanged, ended: make(chan struct{}),
		wake: make(chan struct{}, 1)}
}

// add queues text. It reports false where so many bytes would wait, or too many for all clients.
func (f *feed) add(text []byte, most int) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.closed {
		return true
	}
	fits := len(f.unread)+len(text) <= most && f.fed().Add(int64(len(text))) <= maxFed
	switch {
	case fits:
		f.unread = append(f.unread, text...)
	case len(f.unread)+len(text) <= most:
		f.fed().Add(-int64(len(text)))
	}
	signal(f.wake)
	return fits
}

func (f *feed) fed() *atomic.Int64 { return &f.session.server.fed }

func signal(c chan<- struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}

// run writes what take gives until close. A client that takes none for long is left, and who may not see it any more.
func (f *feed) run(take func(spare []byte) []byte, write func([]byte) error) {
	defer close(f.ended)
	var text []byte
	for {
		select {
		case _, open := <-f.wake:
			if !open {
				return
			}
		case <-f.usersChanged:
		}
		if text = take(text); f.isGone() || write(text) != nil {
			_ = f.session.conn.Close()
			return
		}
	}
}

// isGone reports whether the user was removed.
func (f *feed) isGone() bool {
	select {
	case <-f.usersChanged:
		f.usersChanged = f.session.server.Users.Changed()
		return !f.session.server.Users.IsCurrent(f.user)
	default:
		return false
	}
}

// take returns what is queued, for spare.
func (f *feed) take(spare []byte) (text []byte) {
	f.mu.Lock()
	defer f.mu.Unlock()
	text, f.unread = f.unread, spare[:0]
	f.fed().Add(-int64(len(text)))
	return text
}

// close ends the writing; what is queued is written before.
func (f *feed) close() {
	f.mu.Lock()
	f.closed = true
	close(f.wake)
	f.mu.Unlock()
	<-f.ended
	f.take(nil) // a client that is gone took no more
}
