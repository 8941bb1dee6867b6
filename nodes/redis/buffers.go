package redis

import (
	"context"
	"errors"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/semaphore"

	"dht/nodes/access"
)

// outbox is what a client has been answered and does not take. As long as it takes
// replies they are written at once; when it does not they wait here, and commands
// are read on, until there is no more room: a client may send all that it has
// before it reads anything. Safe for concurrent use.
type outbox struct {
	session *session
	writeMu sync.Mutex // held by who writes: what it writes stays together

	mu           sync.Mutex // guards what follows
	drained      sync.Cond  // some chunk is written, or nothing is any more
	chunks       [][]byte
	sharedChunks int  // of chunks, those whose room is that of all connections
	running      bool // there are chunks, and somebody writes them
	err          error
	writer       sync.WaitGroup
}

const (
	chunkSize          = 16 << 10
	maxUnreadChunks    = 64 << 20 / chunkSize // chunks that may wait for one client
	directWriteTimeout = time.Second          // at most, that a client may take nothing before replies wait for it here
	privateChunks      = 1                    // that need no room of others
)

func (o *outbox) init(s *session) {
	o.session = s
	o.drained.L = &o.mu
}

// write writes b, or keeps it. It waits when there is no room. An error says that
// the client takes nothing any more.
func (o *outbox) write(b []byte) error {
	o.writeMu.Lock()
	defer o.writeMu.Unlock()
	o.mu.Lock()
	running, err := o.running, o.err
	o.mu.Unlock()
	if err != nil {
		return err
	}
	if !running {
		o.session.setWriteDeadline(time.Now(), min(directWriteTimeout, o.session.server.ClientTimeout))
		n, err := o.session.conn.Write(b)
		if err == nil || !errors.Is(err, os.ErrDeadlineExceeded) || o.session.isDraining() {
			return err
		}
		b = b[n:]
	}
	return o.enqueue(b)
}

// enqueue adds b to what waits.
func (o *outbox) enqueue(b []byte) error {
	o.mu.Lock()
	defer o.mu.Unlock()
	for len(b) > 0 && o.err == nil {
		last := len(o.chunks) - 1
		if last < 1 || len(o.chunks[last]) == chunkSize { // the first one is being written
			if !o.reserveChunk() {
				o.drained.Wait()
				continue
			}
			o.chunks = append(o.chunks, make([]byte, 0, chunkSize))
			last++
		}
		n := min(len(b), chunkSize-len(o.chunks[last]))
		o.chunks[last] = append(o.chunks[last], b[:n]...)
		b = b[n:]
		if !o.running {
			o.running = true
			o.writer.Go(o.run)
		}
	}
	return o.err
}

// reserveChunk takes room for one more chunk, if there is some. mu must be held.
func (o *outbox) reserveChunk() bool {
	switch {
	case len(o.chunks)-o.sharedChunks < privateChunks:
		return true
	case len(o.chunks) < maxUnreadChunks && o.session.server.memory.unread.TryAcquire(chunkSize):
		o.sharedChunks++
		return true
	}
	return false
}

// run writes what waits, until nothing does.
func (o *outbox) run() {
	for {
		o.mu.Lock()
		first := o.chunks[0]
		o.mu.Unlock()
		err := o.session.writeSlowly(first)
		if err != nil { // the client may send nothing more, and wait for the rest
			_ = o.session.conn.Close()
		}
		o.mu.Lock()
		if o.err = err; err != nil {
			o.chunks = o.chunks[:1]
		}
		o.chunks[0] = nil
		o.chunks = o.chunks[1:]
		for o.sharedChunks > len(o.chunks) {
			o.sharedChunks--
			o.session.server.memory.unread.Release(chunkSize)
		}
		o.running = len(o.chunks) > 0
		o.drained.Broadcast()
		running := o.running
		o.mu.Unlock()
		if !running {
			return
		}
	}
}

// writeSlowly writes b. The client may take its time, as long as it takes some.
func (s *session) writeSlowly(b []byte) error {
	for {
		s.setWriteDeadline(time.Now(), s.server.ClientTimeout)
		n, err := s.conn.Write(b)
		if n == 0 || !errors.Is(err, os.ErrDeadlineExceeded) || s.isDraining() {
			return err
		}
		b = b[n:]
	}
}

// feed writes to a client what others give it. Whoever does never waits.
type feed struct {
	session      *session
	user         *access.User    // who asked; nil where there are no users
	usersChanged <-chan struct{} // closed when user may have been removed
	done         chan struct{}   // closed when nothing more is written
	wake         chan struct{}   // holds a token while there is something to write

	mu     sync.Mutex // guards what follows
	unread []byte
	closed bool
}

// maxQueuedBytes is how many bytes may wait in all feeds together.
const maxQueuedBytes = 128 << 20

func newFeed(s *session) feed {
	return feed{session: s, user: s.user, usersChanged: s.usersChanged, done: make(chan struct{}),
		wake: make(chan struct{}, 1)}
}

// add queues text. It reports false where so many bytes would wait, or too many for all clients.
func (f *feed) add(text []byte, limit int) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.closed {
		return true
	}
	fits := len(f.unread)+len(text) <= limit && f.queuedBytes().Add(int64(len(text))) <= maxQueuedBytes
	switch {
	case fits:
		f.unread = append(f.unread, text...)
	case len(f.unread)+len(text) <= limit:
		f.queuedBytes().Add(-int64(len(text)))
	}
	signal(f.wake)
	return fits
}

func (f *feed) queuedBytes() *atomic.Int64 { return &f.session.server.queuedBytes }

func signal(c chan<- struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}

// run writes what take gives until close. A client that takes none for long is left, and who may not see it any more.
func (f *feed) run(swap func(spare []byte) []byte, write func([]byte) error) {
	defer close(f.done)
	var text []byte
	for {
		select {
		case _, open := <-f.wake:
			if !open {
				return
			}
		case <-f.usersChanged:
		}
		if text = swap(text); f.userRemoved() || write(text) != nil {
			_ = f.session.conn.Close()
			return
		}
	}
}

// userRemoved reports whether the user was removed.
func (f *feed) userRemoved() bool {
	select {
	case <-f.usersChanged:
		f.usersChanged = f.session.server.Users.Changed()
		return !f.session.server.Users.IsCurrent(f.user)
	default:
		return false
	}
}

// swap returns what is queued, for spare.
func (f *feed) swap(spare []byte) (text []byte) {
	f.mu.Lock()
	defer f.mu.Unlock()
	text, f.unread = f.unread, spare[:0]
	f.queuedBytes().Add(-int64(len(text)))
	return text
}

// close ends the writing; what is queued is written before.
func (f *feed) close() {
	f.mu.Lock()
	f.closed = true
	close(f.wake)
	f.mu.Unlock()
	<-f.done
	f.swap(nil) // a client that is gone took no more
}

// What all connections together may hold is bounded before it is there: by the
// replies that nobody has taken, and by the commands that have arrived in part; by
// the values that may come back and the writes that wait, package coordinator does.
// Each connection has a little of its own besides, so that none waits for others to
// do small things.
const (
	maxUnreadBytes   = 128 << 20 // for replies that were not taken
	maxInputBytes    = 128 << 20 // for commands that have arrived in part
	maxHugeCommands  = 2         // commands of more than inputUnit that may arrive at a time
	inputReservation = 3 << 20   // for one of them: the largest value fits
)

// memoryLimits are what all connections share.
type memoryLimits struct{ unread, input, huge *semaphore.Weighted }

func newMemoryLimits() *memoryLimits {
	return &memoryLimits{unread: semaphore.NewWeighted(maxUnreadBytes), input: semaphore.NewWeighted(maxInputBytes),
		huge: semaphore.NewWeighted(maxHugeCommands)}
}

// reserveInput takes room for a command that is to take so many bytes, or gives it back: a
// unit at once for whatever is not small, so that nobody waits for more while he
// holds some; and for what is more than that one of a few places, whose holders
// wait for nobody.
func (s *session) reserveInput(bytes int) error {
	switch large, huge := bytes > 0, bytes > inputReservation; {
	case huge && !s.holdsHuge:
		s.holdsHuge = s.acquire(s.server.memory.huge, 1)
		return s.inputError(s.holdsHuge)
	case large && !s.holdsInput:
		s.holdsInput = s.acquire(s.server.memory.input, inputReservation)
		return s.inputError(s.holdsInput)
	case large:
		return nil
	}
	if s.holdsInput {
		s.server.memory.input.Release(inputReservation)
	}
	if s.holdsHuge {
		s.server.memory.huge.Release(1)
	}
	s.holdsInput, s.holdsHuge = false, false
	return nil
}

func (s *session) inputError(acquired bool) error {
	if acquired {
		return nil
	}
	return errors.New("no room for so large a command: too many clients send large ones")
}

// acquire takes room that others must give back first, if they do in time.
func (s *session) acquire(sem *semaphore.Weighted, n int64) bool {
	if sem.TryAcquire(n) {
		return true
	}
	ctx, cancel := context.WithTimeout(s.server.ctx, s.server.ClientTimeout)
	defer cancel()
	return sem.Acquire(ctx, n) == nil
}
