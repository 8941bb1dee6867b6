package redis

import (
	"context"
	"errors"
	"os"
	"sync"
	"time"

	"golang.org/x/sync/semaphore"

	"dht/events"
	"dht/events/util/chans"
	"dht/nodes/access"
)

// This file bounds the memory that slow or greedy clients can occupy. An [outbox] holds the replies that a client has
// not read, a [pusher] holds the messages that are pushed to it, and [memoryLimits] are shared by all connections.

// outbox buffers the replies that a client has not read yet. Writes go directly to the connection while the client
// keeps up. Otherwise they are queued, up to a limit, and the session keeps reading, because a client may send its
// whole pipeline before it reads any reply. It is safe for concurrent use.
type outbox struct {
	session *session
	writeMu sync.Mutex // keeps the bytes of one write contiguous

	mu           sync.Mutex // guards the fields below
	drained      sync.Cond  // signaled when a chunk has been written or has failed
	chunks       [][]byte
	sharedChunks int  // chunks charged to memoryLimits.unread
	running      bool // the writer goroutine is running
	err          error
	writer       sync.WaitGroup
}

const (
	// An outbox queues replies in chunks of this size.
	chunkSize          = 16 << 10
	maxUnreadChunks    = 64 << 20 / chunkSize // per client
	directWriteTimeout = time.Second          // how long a write may block before the rest is queued
	privateChunks      = 1                    // chunks that are not charged to the shared limit
)

func (o *outbox) init(s *session) {
	o.session = s
	o.drained.L = &o.mu
}

// write sends or queues b, and blocks while the queue is full. After an error the connection is unusable.
func (o *outbox) write(b []byte) error {
	o.writeMu.Lock()
	defer o.writeMu.Unlock()

	o.mu.Lock()
	running := o.running
	err := o.err
	o.mu.Unlock()
	if err != nil {
		return err
	}

	// Write directly only if nothing is queued, which would otherwise be overtaken.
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

// enqueue copies b into chunks, and starts the writer goroutine. Without memory for a chunk it waits for the writer.
func (o *outbox) enqueue(b []byte) error {
	o.mu.Lock()
	defer o.mu.Unlock()
	for len(b) > 0 && o.err == nil {
		// Start a new chunk if the last one is full, or if there are fewer than two. The writer goroutine reads chunk 0
		// without the lock, so nothing may be appended to that chunk.
		last := len(o.chunks) - 1
		if last < 1 || len(o.chunks[last]) == chunkSize {
			if !o.acquireChunk() {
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

// acquireChunk tries to acquire memory for one more chunk. mu must be held.
func (o *outbox) acquireChunk() bool {
	switch {
	case len(o.chunks)-o.sharedChunks < privateChunks:
		return true
	case len(o.chunks) < maxUnreadChunks && o.session.server.memory.unread.TryAcquire(chunkSize):
		o.sharedChunks++
		return true
	}
	return false
}

// run writes queued chunks until none is left.
func (o *outbox) run() {
	for {
		o.mu.Lock()
		first := o.chunks[0]
		o.mu.Unlock()

		err := o.session.writeSlowly(first)
		if err != nil { // otherwise the client might wait forever for the remaining replies
			_ = o.session.conn.Close()
		}

		o.mu.Lock()
		o.err = err
		if err != nil { // nothing more can be sent, so drop the other chunks too
			o.chunks = o.chunks[:1]
		}
		o.chunks[0] = nil
		o.chunks = o.chunks[1:]

		// Return the shared memory that the remaining chunks cannot need.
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

// writeSlowly writes b, extending the deadline as long as the client makes progress.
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

// pusher sends data from other goroutines to a client: the lines of MONITOR, or the messages of a subscriber. Producers
// only append to a buffer, and never block. The pusher's goroutine swaps that buffer for an empty one, and writes it.
//
// That goroutine also notices when the client's user is changed or removed. Rights are otherwise checked for each
// command, and a client that only listens sends none.
type pusher struct {
	session      *session
	account      *access.Account                // nil without a password login, or after logins as several users
	usersChanged <-chan struct{}                // closed when account may have changed
	adopt        func(now *access.Account) bool // reports whether the pusher can go on with other rights; may be nil
	done         chan struct{}                  // closed when run returns
	wake         chan struct{}                  // holds a token while there is something to write
	outgoing     []byte                         // the data of the current flush; the next one reuses the buffer

	mu     sync.Mutex // guards the fields below
	unread []byte
	closed bool
}

// maxQueuedBytes limits the total size of all pushers and queued MULTI commands.
const maxQueuedBytes = 128 << 20

// acquireQueued adds size to s.queuedBytes. It reports false, and adds nothing, if that would exceed maxQueuedBytes.
func (s *Server) acquireQueued(size int64) bool {
	if s.queuedBytes.Add(size) > maxQueuedBytes {
		s.queuedBytes.Add(-size)
		return false
	}
	return true
}

func newPusher(s *session) pusher {
	return pusher{session: s, account: s.account.Load(), usersChanged: s.usersChanged, done: make(chan struct{}),
		wake: make(chan struct{}, 1)}
}

// add queues text. It reports false if that would exceed limit for this pusher, or maxQueuedBytes. A closed pusher
// discards text and reports true.
func (p *pusher) add(text []byte, limit int) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.closed {
		return true
	}

	fits := len(p.unread)+len(text) <= limit && p.session.server.acquireQueued(int64(len(text)))
	if fits {
		p.unread = append(p.unread, text...)
	}
	chans.Signal(p.wake)
	return fits
}

// run calls flush whenever there is something to write, until the pusher is closed. It disconnects the client if flush
// fails.
func (p *pusher) run(flush func() error) {
	defer close(p.done)
	for {
		select {
		case _, open := <-p.wake:
			if !open {
				return
			}
		case <-p.usersChanged:
		}
		if flush() != nil {
			_ = p.session.conn.Close()
			return
		}
	}
}

// flush writes what swap returns. It fails instead if the pusher may not go on; see [pusher.revalidate].
func (p *pusher) flush(swap func(spare []byte) []byte) error {
	// Check the rights after the swap, so that nothing is sent that was queued after they were lost.
	p.outgoing = swap(p.outgoing)
	if !p.revalidate() {
		return events.ErrRefused
	}
	return p.session.write(p.outgoing)
}

// revalidate reports whether the pusher may go on: its user is unchanged, or it adopts the new rights. A pusher
// without an account has no single user to check, so any change of the users ends it.
func (p *pusher) revalidate() bool {
	select {
	case <-p.usersChanged:
	default:
		return true
	}

	p.usersChanged = p.session.server.Users.Changed()
	if p.account == nil {
		return false
	}

	// Renew returns the same account if nothing has changed, nil if the login has ended, and otherwise the new rights.
	now := p.session.server.Users.Renew(p.account)
	return now == p.account || now != nil && p.adopt != nil && p.adopt(now)
}

// swap returns the queued data and reuses spare as the next buffer.
func (p *pusher) swap(spare []byte) (text []byte) {
	p.mu.Lock()
	defer p.mu.Unlock()
	text = p.unread
	p.unread = spare[:0]
	p.session.server.queuedBytes.Add(-int64(len(text)))
	return text
}

// close writes the remaining data and stops the pusher.
func (p *pusher) close() {
	p.mu.Lock()
	p.closed = true
	close(p.wake)
	p.mu.Unlock()
	<-p.done
	p.swap(nil) // release what a disconnected client left unread
}

// Limits on the memory of all connections together, which is acquired before it is allocated. Package coordinator
// limits the values being read and the pending writes. Each connection also has a small private allowance, so that
// small requests never wait for other connections.
const (
	maxUnreadBytes  = 128 << 20 // for unread replies
	maxInputBytes   = 128 << 20 // for partly received commands
	maxHugeCommands = 2         // commands larger than inputAllowance that may be received concurrently
	inputAllowance  = 3 << 20   // per large command; fits the largest value
)

// memoryLimits holds the semaphores that enforce the limits above.
type memoryLimits struct{ unread, input, huge *semaphore.Weighted }

func newMemoryLimits() *memoryLimits {
	return &memoryLimits{unread: semaphore.NewWeighted(maxUnreadBytes), input: semaphore.NewWeighted(maxInputBytes),
		huge: semaphore.NewWeighted(maxHugeCommands)}
}

// acquireInput reserves memory for the command that is being received. The session's reader calls it as its buffer
// grows, and with 0 to release everything. There are two levels:
//
//   - A large command, which is any with bytes > 0, acquires all of inputAllowance at once. Sessions that each held a
//     part and waited for more could deadlock.
//   - A huge command, which has grown beyond inputAllowance, also needs one of maxHugeCommands slots. The holder of a
//     slot never waits for more.
func (s *session) acquireInput(bytes int) error {
	large := bytes > 0
	huge := bytes > inputAllowance
	switch {
	case huge && !s.holdsHuge:
		s.holdsHuge = s.server.acquire(s.server.memory.huge, 1)
		return s.inputError(s.holdsHuge)
	case large && !s.holdsInput:
		s.holdsInput = s.server.acquire(s.server.memory.input, inputAllowance)
		return s.inputError(s.holdsInput)
	case large:
		return nil
	}

	if s.holdsInput {
		s.server.memory.input.Release(inputAllowance)
	}
	if s.holdsHuge {
		s.server.memory.huge.Release(1)
	}
	s.holdsInput = false
	s.holdsHuge = false
	return nil
}

func (s *session) inputError(acquired bool) error {
	if acquired {
		return nil
	}
	return errors.New("not enough memory for this command: too many clients are sending large ones")
}

// acquire acquires n from sem. It reports false after the client timeout.
func (s *Server) acquire(sem *semaphore.Weighted, n int64) bool {
	if sem.TryAcquire(n) {
		return true
	}
	ctx, cancel := context.WithTimeout(s.ctx, s.ClientTimeout)
	defer cancel()
	return sem.Acquire(ctx, n) == nil
}
