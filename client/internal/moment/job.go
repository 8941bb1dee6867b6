package moment

import (
	"bytes"
	"context"
	"fmt"
	"sync"
	"time"

	"dht/events"
	"dht/events/util/chans"
)

const (
	maxBuffered = 1 << 20 // bytes of a stream that wait for the client, apart from one element

	// maxKeyBytes bounds the node's memory for the keys of a job. Their past state takes several times as much.
	maxKeyBytes = 32 << 20
	keyOverhead = 64
)

var errManyKeys = fmt.Errorf("%w: too many keys were written meanwhile for a node to read their history; "+
	"use an admin's login", events.ErrTooLarge)

// job connects the goroutine that executes a step with the requests of its client.
type job struct {
	ctx     context.Context
	cancel  func()
	idle    *time.Timer
	wake    chan struct{} // signals a request
	allKeys int

	mu       sync.Mutex
	servedAt time.Time
	keys     [][]byte
	keyBytes int
	offset   int    // of buffer in the stream
	buffer   []byte // what the client has not acknowledged
}

func newJob(allKeys int) *job {
	ctx, cancel := context.WithCancel(context.Background())
	return &job{
		ctx:      ctx,
		cancel:   cancel,
		idle:     time.AfterFunc(maxIdle, cancel),
		wake:     make(chan struct{}, 1),
		allKeys:  allKeys,
		servedAt: time.Now(),
	}
}

func (j *job) end() {
	j.idle.Stop()
	j.cancel()
}

func (j *job) idleFor() time.Duration {
	j.mu.Lock()
	defer j.mu.Unlock()
	return time.Since(j.servedAt)
}

// serve takes the keys of r, and returns the part of the stream that it requests.
func (j *job) serve(prefix []byte, r request) ([]byte, error) {
	j.mu.Lock()
	defer j.mu.Unlock()
	if err := j.addKeys(prefix, r); err != nil {
		return nil, err
	}

	received := r.Offset - j.offset
	if received < 0 || received > len(j.buffer) {
		return nil, fmt.Errorf("%w: the snapshot is not at offset %d", events.ErrBadRequest, r.Offset)
	}
	j.buffer = j.buffer[received:]
	j.offset = r.Offset

	j.servedAt = time.Now()
	j.idle.Reset(maxIdle)
	chans.Signal(j.wake)
	return bytes.Clone(j.buffer[:min(max(r.MaxBytes, 0), len(j.buffer), maxBuffered/2)]), nil
}

// addKeys adds the keys of r, unless it is a repetition. mu must be held.
func (j *job) addKeys(prefix []byte, r request) error {
	if r.FirstKey != len(j.keys) {
		return nil
	}

	for _, key := range r.Keys {
		j.keyBytes += keyOverhead + len(key)
		switch {
		case !bytes.HasPrefix(key, prefix):
			return fmt.Errorf("%w: %.64q is not under the snapshot's prefix", events.ErrPermission, key)
		case j.keyBytes > maxKeyBytes:
			return errManyKeys
		}
	}
	j.keys = append(j.keys, r.Keys...)
	return nil
}

// await blocks until isReady, which is called with mu held, reports true.
func (j *job) await(isReady func() bool) error {
	for {
		j.mu.Lock()
		ready := isReady()
		j.mu.Unlock()
		if ready {
			return nil
		}

		select {
		case <-j.wake:
		case <-j.ctx.Done():
			return context.Cause(j.ctx)
		}
	}
}

// awaitKeys returns the keys of the job, once the client has sent all.
func (j *job) awaitKeys() (keys [][]byte, err error) {
	err = j.await(func() bool {
		keys = j.keys
		return len(keys) >= j.allKeys
	})
	return keys, err
}

// Write appends to the stream, once the client has fetched enough of it.
func (j *job) Write(p []byte) (int, error) {
	if err := j.await(func() bool { return len(j.buffer) < maxBuffered }); err != nil {
		return 0, err
	}

	j.mu.Lock()
	defer j.mu.Unlock()
	j.buffer = append(j.buffer, p...)
	return len(p), nil
}
